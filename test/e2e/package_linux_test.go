package e2e

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// TestPackageFiles checks the file list of the Debian package: the alert rules, the dashboard and the
// manual are included. A config file is not, because the service would start with it. 'make release-test'
// installs the package.
func TestPackageFiles(t *testing.T) {
	list, err := os.ReadFile("../../deploy/debian/nfpm.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"dst: /usr/share/parley/alerts.yml, file_info: {mode: 0644}}",
		"dst: /usr/share/parley/dashboard.json, file_info: {mode: 0644}}",
		"dst: /usr/share/doc/parley, type: tree",
	} {
		if !strings.Contains(string(list), want) {
			t.Errorf("the package lacks %s", want)
		}
	}
	if strings.Contains(string(list), "dst: /etc/") {
		t.Error("the package has files in /etc")
	}
	for _, source := range regexp.MustCompile(`src: ([^$,]+),`).FindAllSubmatch(list, -1) {
		if _, err := os.Stat(filepath.Join("../..", string(source[1]))); err != nil {
			t.Error(err)
		}
	}
}

// TestSystemdUnit plays the part of systemd for the unit of the Debian package: it waits for a node's
// readiness notification (sd_notify), and runs the unit's ExecReload.
func TestSystemdUnit(t *testing.T) {
	t.Parallel()
	unit, err := os.ReadFile("../../deploy/debian/parley.service")
	if err != nil {
		t.Fatal(err)
	}
	reload := regexp.MustCompile(`(?m)^ExecReload=(.+)$`).FindSubmatch(unit)
	if reload == nil || !strings.Contains(string(unit), "\nType=notify\n") {
		t.Fatalf("the unit cannot reload, or does not wait:\n%s", unit)
	}
	for _, line := range []string{
		"ConditionPathExists=/etc/parley/parley.toml", // it must not fail before 'parley init'
		"AmbientCapabilities=CAP_NET_BIND_SERVICE", "CapabilityBoundingSet=CAP_NET_BIND_SERVICE",
	} {
		if !strings.Contains(string(unit), "\n"+line+"\n") {
			t.Errorf("the unit lacks %s", line)
		}
	}
	path := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	notified := func(limit time.Duration) error {
		if err := systemd.SetReadDeadline(time.Now().Add(limit)); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 100)
		n, err := systemd.Read(b)
		if err == nil && string(b[:n]) != "READY=1" {
			err = fmt.Errorf("the node says %q", b[:n])
		}
		return err
	}

	c := harness.StartClusterWith(t, local.Config{Nodes: 2, Wrap: func(_ string, argv []string) []string {
		return append([]string{"env", "NOTIFY_SOCKET=" + path}, argv...)
	}})
	for _, n := range c.Nodes() {
		if err := notified(wait.Timeout); err != nil {
			t.Fatalf("the first start of %s: %v", n.Name, err)
		}
	}
	first, second := c.Nodes()[0], c.Nodes()[1]
	first.Kill()
	second.Kill()
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	if err := notified(2 * time.Second); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a node without a majority is ready: %v", err)
	}
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	for range c.Nodes() {
		if err := notified(wait.Timeout); err != nil {
			t.Fatalf("after the restart: %v", err)
		}
	}
	harness.WaitReady(t, c)

	cmd := exec.Command("sh", "-c", string(reload[1])) // systemd sets MAINPID, too
	cmd.Env = append(os.Environ(), fmt.Sprint("MAINPID=", first.PID()))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", reload[1], err, out)
	}
	harness.Eventually(t, func() error {
		if len(logLines(t, first, "SIGHUP: reading changed certificates")) == 0 {
			return errors.New("the node has not reloaded")
		}
		return nil
	})
}
