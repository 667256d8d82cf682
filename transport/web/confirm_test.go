package web

import (
	"net/http"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

func TestConfirmButtonAfterTheEnd(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{})
	if r, answer := w.do("POST", "/confirm/forged", ""); r.StatusCode != http.StatusForbidden {
		t.Errorf("a wrong secret: %s %s", r.Status, answer)
	}
	w.fake.OnStart(func(r parley.Request) parleytest.Fault {
		if _, ok := r.Command.(parley.ConfirmByLink); !ok {
			return parleytest.Fault{}
		}
		return parleytest.Fault{Err: parley.Errorf(parley.CodeBadRequest, "ended").WithReason(parley.ReasonUrgentMessageEnded)}
	})
	r, answer := w.do("POST", "/confirm/late", "")
	if r.StatusCode != http.StatusOK || answer != "This urgent message has already ended.\n" {
		t.Errorf("a late press: %s %q", r.Status, answer)
	}
}
