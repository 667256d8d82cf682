package setup

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/pebble"
)

// shortLifetime is that of the certificates in the tests of renewal. Nothing but time starts a renewal there,
// which is due after two minutes at the latest.
const shortLifetime = 3 * time.Minute

// TestRenewalWhileOneMachineIsDead kills the machine at which the authority validates the domain. The status
// must name its address, and the renewal must pass as soon as DNS answers in another order.
func TestRenewalWhileOneMachineIsDead(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, shortLifetime)
	s.setUp(s.initCommand(), s.machines)
	dead, alive := s.machines[0], s.machines[1:]
	old := s.awaitCertificate(nil, s.machines, allNodes...)
	dead.powerOff()

	harness.EventuallyWithin(t, shortLifetime, func() error {
		if cert, err := s.served(alive[0]); err == nil && !cert.Equal(old) {
			t.Log("the authority has reused an authorization") // it does in one of a hundred orders
			return nil
		}
		status, _ := alive[0].try("parley status")
		if !strings.Contains(status, "no node answers on port 443 of "+dead.addr) {
			return fmt.Errorf("the status does not name the dead address:\n%s", status)
		}
		t.Log(status)
		return nil
	})
	s.answerLast(dead)
	renewed := s.awaitCertificate(old, alive, "n2", "n3")
	if !renewed.NotBefore.Before(old.NotAfter) {
		t.Errorf("the certificate was renewed at %v, and had expired at %v", renewed.NotBefore, old.NotAfter)
	}

	dead.boot()
	s.awaitCertificate(old, s.machines, allNodes...)
}

// TestRenewalSurvivesTheLeader kills the leader while the authority holds a request of its order: before the
// validation, before the certificate is issued, and after that.
func TestRenewalSurvivesTheLeader(t *testing.T) {
	t.Parallel()
	for name, path := range map[string]string{
		"challenge": pebble.PathChallenge, "finalize": pebble.PathFinalize, "download": pebble.PathCertificate,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, 3, shortLifetime)
			s.setUp(s.initCommand(), s.machines)
			s.awaitCertificate(nil, s.machines, allNodes...)

			leader := s.holdRequest(path)
			old, err := s.served(leader)
			if err != nil {
				t.Fatal(err)
			}
			s.answerLast(leader)
			leader.powerOff()
			var names []string
			for i, m := range s.machines {
				if m != leader {
					names = append(names, allNodes[i])
				}
			}
			renewed := s.awaitCertificate(old, without(s.machines, leader), names...)
			if !renewed.NotBefore.Before(old.NotAfter) {
				t.Errorf("the certificate was renewed at %v, and had expired at %v", renewed.NotBefore, old.NotAfter)
			}

			leader.boot()
			s.awaitCertificate(old, s.machines, allNodes...)
		})
	}
}

// holdRequest waits for the next ACME request with this path, and returns the machine that has sent it. The
// request is never answered.
func (s *site) holdRequest(path string) *machine {
	s.t.Helper()
	senders := make(chan string, 1)
	var held atomic.Bool
	s.authority.Intercept(func(r *http.Request) {
		if strings.HasPrefix(r.URL.Path, path) && !held.Swap(true) {
			senders <- r.RemoteAddr
			<-r.Context().Done()
		}
	})
	select {
	case sender := <-senders:
		return s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return strings.HasPrefix(sender, m.addr+":") })]
	case <-time.After(shortLifetime):
		s.t.Fatalf("no request for %s within the lifetime of the certificate", path)
		return nil
	}
}
