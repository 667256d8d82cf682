package setup

import (
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/netns"
)

// allNodes are the nodes that [site.setUp] makes, in the order of its machines.
var allNodes = []string{"n1", "n2", "n3"}

// TestChatSurvivesEachMachine sets up three machines. Two people chat in Chromium while each machine dies
// in turn, and while the one that serves their page falls silent.
func TestChatSurvivesEachMachine(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, 0)
	link := printed(t, linkLine, s.setUp(s.initCommand(), s.machines), 1)[0]
	s.awaitCertificate(nil, s.machines, allNodes...)
	if len(s.records[domain]) != 3 {
		t.Fatalf("the printed records lead to only some machines: %v", s.records)
	}
	s.wantClosed(s.machines)

	browser := s.startBrowser()
	ann := s.enter(browser, link, "Ann")
	ann.Do(chromedp.Click(chromedp.CSS("#me")))
	ann.until(`document.querySelector('#administer')?.checkVisibility()`)
	ann.Do(chromedp.Reload())
	ann.awaitChat()
	ben := s.enter(browser, printed(t, linkLine, s.machines[1].run("parley admin invite add"), 1)[0], "Ben")
	converse("hello", ann, ben)

	for _, m := range s.machines {
		ann.servingNode()
		ben.servingNode()
		m.powerOff()
		converse(m.name+" is dead", ann, ben)
		ben.Do(chromedp.Reload()) // the domain still has the dead address
		ben.awaitChat()
		ben.sees("Ann: " + m.name + " is dead")
		m.boot()
		s.awaitHealthy(s.machines)
	}

	silent := s.machines[slices.Index(allNodes, ann.servingNode())]
	s.setFaults(netns.Fault{From: silent.name}, netns.Fault{To: silent.name})
	silent.powerOff()
	began := time.Now()
	converse(silent.name+" is silent", ann, ben)
	t.Logf("the chat went on %v after %s fell silent", time.Since(began).Round(100*time.Millisecond), silent.name)

	// Commands on a machine know only the domain, whose first address is now silent.
	alive := without(s.machines, silent)[0]
	s.setRecords(domain, append([]string{silent.addr}, without(s.records[domain], silent.addr)...)...)
	alive.run(fmt.Sprintf("PARLEY_PASSWORD=%q parley history --user Ann '#lobby' | grep silent", harness.Password))
}

// wantClosed checks that an anonymous client can neither read nor register on any of the machines.
func (s *site) wantClosed(machines []*machine) {
	s.t.Helper()
	for _, m := range machines {
		for method, request := range map[string]string{
			"History":    `{"conversation": "#lobby"}`,
			"CreateUser": `{"name": "mallory", "password": "a long password"}`,
		} {
			if status := s.callAnonymously(m, method, request); status != http.StatusUnauthorized && status != http.StatusForbidden {
				s.t.Errorf("%s answers an anonymous %s with the status %d", m.name, method, status)
			}
		}
	}
}

// TestLastNodeServesTheCertificate restarts one of three dead machines, while the authority is out of reach.
func TestLastNodeServesTheCertificate(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, 0)
	s.setUp(s.initCommand(), s.machines)
	before := s.awaitCertificate(nil, s.machines, allNodes...)
	for _, m := range s.machines {
		m.powerOff()
	}
	s.setFaults(netns.Fault{To: authorityHost})
	for _, m := range s.machines {
		m.boot()
		if !s.awaitCertificate(nil, []*machine{m}).Equal(before) {
			t.Errorf("%s serves another certificate after its restart", m.name)
		}
		m.powerOff()
	}
}

// TestStolenMachineLosesTheCertificate replaces a node that keeps running, as a thief would let it.
func TestStolenMachineLosesTheCertificate(t *testing.T) {
	t.Parallel()
	s := newSite(t, 4, 0)
	remaining, stolen, replacement := s.machines[:2], s.machines[2], s.machines[3]
	s.setUp(s.initCommand(), s.machines[:3])
	old := s.awaitCertificate(nil, s.machines[:3], allNodes...)

	s.deleteRecords(stolen)
	token := printed(t, tokenLine, remaining[0].run(s.manual("Replace a node", "member remove")), 1)[0]
	fresh := s.awaitCertificate(old, remaining, "n1", "n2")
	harness.Eventually(t, func() error {
		if !s.authority.Revoked(old) {
			return errors.New("the old certificate is not revoked")
		}
		return nil
	})
	if s.authority.Revoked(fresh) {
		t.Error("the new certificate is revoked")
	}

	s.follow(replacement.start(s.joinCommand(token)))
	cluster := append(slices.Clone(remaining), replacement)
	s.awaitHealthy(cluster)
	s.awaitCertificate(old, cluster, allNodes...)
	s.awaitNoWarning(remaining[0], "certificate")
	if kept, err := s.served(stolen); err == nil && !kept.Equal(old) {
		t.Error("the stolen machine has got a new certificate")
	}
}

// awaitNoWarning waits until the status on a machine has no warning with a text.
func (s *site) awaitNoWarning(m *machine, text string) {
	s.t.Helper()
	harness.Eventually(s.t, func() error {
		status, err := m.try("parley status")
		for line := range strings.Lines(status) {
			if strings.HasPrefix(line, "warning:") && strings.Contains(line, text) {
				return fmt.Errorf("%s: %s", m.name, line)
			}
		}
		return err
	})
}

// TestBackupIsRestoredOnNewMachines loses all machines, and begins again on three new ones.
func TestBackupIsRestoredOnNewMachines(t *testing.T) {
	t.Parallel()
	s := newSite(t, 6, 0)
	lost, fresh := s.machines[:3], s.machines[3:]
	link := printed(t, linkLine, s.setUp(s.initCommand(), lost), 1)[0]
	old := s.awaitCertificate(nil, lost, allNodes...)
	browser := s.startBrowser()
	converse("before the backup", s.enter(browser, link, "Ann"))

	lost[1].run(s.manual("Backup", "admin backup"))
	for _, m := range lost {
		m.powerOff()
		s.deleteRecords(m)
	}
	if out, err := exec.Command("cp", "-r", lost[1].dir+"/lib/backup", fresh[0].dir+"/lib").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	restore := s.manual("Restore", "parley restore")
	printed(t, linkLine, s.setUp(restore, fresh), 0) // Ann is still the administrator
	s.awaitCertificate(old, fresh, allNodes...)
	s.wantClosed(fresh)

	ann := s.enter(browser, "https://"+domain, "Ann")
	ann.sees("Ann: before the backup")
	ann.servingNode()
	fresh[0].powerOff()
	converse("after the restore", ann)
}
