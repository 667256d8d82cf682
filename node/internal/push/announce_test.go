package push

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

var resetHash = parley.Hash{7}

const resetNotification = "Bob < Your password is being reset: Somebody uses a link from Ann to set a new password for Bob. " +
	"This device is logged out, and gets no more notifications."

// beginReset presents a reset link that Ann has made for Bob.
func (w *world) beginReset() {
	w.do("admin", parley.SetAdministrator{User: "Ann", Administrator: true})
	w.do("Ann", parley.AddReset{User: "Bob", Hash: resetHash, Lifetime: time.Hour})
	w.do("", parley.BeginReset{User: "Bob", Hash: resetHash})
}

// wantResetFinishes tries to finish the reset, and checks whether the state allows that.
func (w *world) wantResetFinishes(want bool) {
	w.Helper()
	var b fsm.Batch
	b.Add(parley.Request{Command: parley.FinishReset{User: "Bob", Hash: resetHash, Verifier: "new"}})
	if r := w.apply(&b); (r.Code == parley.CodeOK) != want {
		w.Fatalf("at %s, finishing the reset: %v", time.Now().UTC().Format(time.TimeOnly), r.Code)
	}
}

// An administrator must not be able to choose an hour or a state of the account in which nobody is told.
func TestResetNotifiesDevicesBeforeItRemovesThem(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set("Bob", parley.ItemQuiet, "00:00-23:59 UTC")
		w.do("admin", parley.SetDisabled{User: "Bob", Disabled: true})
		w.beginReset()
		w.wantResetFinishes(false)
		w.want(1, resetNotification)
		w.wantResetFinishes(true)
		if devices := w.profile("Bob").Devices; len(devices) > 0 {
			t.Errorf("Bob still has %+v", devices)
		}
		w.wantIdle()
	})
}

func TestResetWaitsForPushServiceAcrossLeaders(t *testing.T) {
	inWorld(t, func(w *world) {
		var up atomic.Bool
		w.serveOther(func(resp http.ResponseWriter, r *http.Request) {
			if up.Load() {
				w.service.ServeHTTP(resp, r)
			} else {
				resp.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		w.subscribe("Bob", "other.test")
		w.set("Bob", parley.ItemQuiet, "00:00-23:59 UTC") // keeps the notice about the link out of the way
		w.beginReset()
		w.want(5)
		w.crash()
		w.want(60)
		w.lead()
		w.want(2)
		w.wantResetFinishes(false)
		up.Store(true)
		w.want(10, resetNotification)
		w.wantResetFinishes(true)
	})
}

func TestResetGoesOnWithoutPushService(t *testing.T) {
	inWorld(t, func(w *world) {
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		w.subscribe("Bob", "other.test")
		w.beginReset()
		w.want(int(announceFor/time.Second) - 1)
		w.wantResetFinishes(false)
		w.want(3)
		w.wantResetFinishes(true)
	})
}
