package web

import (
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

func TestForgedConfirmLinkStaysOutOfTheLog(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{})
	w.fake.OnStart(func(r parley.Request) parleytest.Fault {
		if r.Session == (parley.SessionID{}) || r.Session.Index() != 0 { // others only ask for an index
			t.Errorf("the cluster has got a %T", r.Command)
		}
		return parleytest.Fault{}
	})
	for range 3 {
		if r, answer := w.do("POST", "/confirm/forged", ""); r.StatusCode != http.StatusForbidden {
			t.Errorf("a wrong secret: %s %s", r.Status, answer)
		}
	}
}

// Refusing a link takes a round trip to the leader, and many phones can share the address of an attacker.
func TestForgedConfirmLinkHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{})
	asking, release := make(chan struct{}), make(chan struct{})
	var asked atomic.Bool
	w.fake.OnGet(func(parley.Query) error {
		if !asked.Swap(true) {
			close(asking)
			<-release
		}
		return nil
	})
	var first sync.WaitGroup
	defer first.Wait()
	defer close(release)
	first.Go(func() { w.do("POST", "/confirm/first", "") })
	<-asking
	if r, answer := w.do("POST", "/confirm/second", ""); r.StatusCode != http.StatusForbidden {
		t.Errorf("while another link waits for the leader: %s %s", r.Status, answer)
	}
}
