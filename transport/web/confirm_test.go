package web

import (
	"net/http"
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
