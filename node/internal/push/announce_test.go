package push

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

var resetHash = parley.Hash{7}

const resetNotification = "Bob < Your password is being reset: Somebody uses a link from Ann to set a new password for Bob. " +
	"This device is about to be logged out."

// removalNotification is followed by the cause.
const removalNotification = "Bob < This device was removed: It gets no more notifications or pages for Bob, because "

// skipAnnouncements ends the pending announcements before the leader's next step sees them.
func (w *world) skipAnnouncements() {
	for _, a := range w.state.Announcements() {
		var b fsm.Batch
		b.AddProgress(fsm.NotificationProgress{Announced: []fsm.Announced{a.Done()}})
		w.apply(&b)
	}
}

// beginReset presents a reset link that Ann has made for Bob.
func (w *world) beginReset() {
	w.announces = true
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
		w.want(1, removalNotification+"your password was reset with a link from Ann.")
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
		w.want(int(announceResetFor/time.Second) - 1)
		w.wantResetFinishes(false)
		w.want(3)
		w.wantResetFinishes(true)
	})
}

func TestRemovedDeviceGetsALastNotification(t *testing.T) {
	for cause, remove := range map[string]func(*world){
		"somebody who is logged in as that user has removed it.": func(w *world) { w.set("Bob", phone, "") },
		"all your tokens were revoked.":                          func(w *world) { w.do("Bob", parley.RevokeToken{User: "Bob"}) },
		"the user was deleted.":                                  func(w *world) { w.do("admin", parley.DeleteUser{Name: "Bob"}) },
		"root has replaced your password.": func(w *world) {
			w.do("admin", parley.StorePassword{User: "Bob", Verifier: "new", LockOut: true})
		},
		"root has removed all recent devices after a break-in.": func(w *world) { w.do("admin", parley.RevokeSince{}) },
	} {
		inWorld(t, func(w *world) {
			w.set("Cy", phone, "") // so that notifications are off once Bob's device is gone
			w.announces = true
			remove(w)
			w.want(1, removalNotification+cause)
			w.wantIdle()
		})
	}
}

// While no leader sends anything, the thief tries to push the news out of the queue, and replaces the owner's phone.
func TestThiefCannotSuppressAnnouncements(t *testing.T) {
	inWorld(t, func(w *world) {
		var requests atomic.Int32
		w.serveOther(func(http.ResponseWriter, *http.Request) { requests.Add(1) })
		closed := w.state.Policy()
		closed.Auth, closed.Registration = parley.AuthRequired, parley.RegistrationInvite
		w.do("admin", parley.SetPolicy{Change: closed.AsChange()})
		w.do("admin", parley.SetSSO{Provider: parley.SSOProvider{Name: "Acme", Issuer: "https://sso.test", ClientID: "parley"}})
		w.crash()
		w.announces = true
		w.set("Bob", parley.ItemQuiet, "00:00-23:59 UTC")
		thief := parley.SSOPerson{Setup: w.state.SSOSettings().Setup, Subject: "1", Address: "thief@example.org"}
		w.do("Bob", parley.StoreSSOIdentity{User: "Bob", Person: thief})
		for _, item := range []string{parley.ItemDevice + "thief", phone} {
			for i := range 100 {
				w.set("Bob", item, fmt.Sprintf(`{"endpoint":"https://other.test/%d"}`, i))
			}
		}
		if pending := len(w.state.Announcements()); pending > 30 {
			t.Errorf("%d announcements are pending for one user", pending)
		}
		w.lead()
		const advice = "If that was not you, tell an administrator."
		w.want(70,
			"Bob < New SSO identity: Your account is now linked to the SSO identity of thief@example.org. If that is not you, tell an administrator.",
			"Bob < New device: A device at other.test now gets the notifications for Bob. "+advice+" This is the latest of 100 such changes.",
			"Bob < This device was removed: A device at other.test gets the notifications for Bob in its place. "+advice)
		if n := requests.Load(); n >= int32(announceRate.Burst) {
			t.Errorf("the thief has caused %d requests to his own devices", n)
		}
	})
}

// A thief can use up ntfy's rate limit for as long as he likes, for example with pages.
func TestAnnouncementOutlastsARateLimit(t *testing.T) {
	inWorld(t, func(w *world) {
		throttle := w.sender.throttles.of("push.test")
		throttle.mu.Lock()
		throttle.pausedUntil = time.Now().Add(announceFor + time.Minute)
		throttle.mu.Unlock()
		w.announces = true
		w.set("Bob", phone, "")
		w.want(int(announceFor / time.Second))
		w.want(70, removalNotification+"somebody who is logged in as that user has removed it.")
	})
}

func TestFailingDevicesDoNotHoldUpTheAnnouncementsOfOthers(t *testing.T) {
	inWorld(t, func(w *world) {
		w.serveOther(func(resp http.ResponseWriter, _ *http.Request) { resp.WriteHeader(http.StatusServiceUnavailable) })
		w.policy("*.test", true)
		w.announces = true
		for i := range maxAnnouncing/announceRate.Burst + 1 {
			user := fmt.Sprint("eve", i)
			w.join(user)
			for topic := range announceRate.Burst + 1 {
				w.set(user, phone, fmt.Sprintf(`{"endpoint":"https://other.test/%d"}`, topic))
			}
		}
		w.want(2)
		w.set("Bob", phone, "")
		w.want(15, removalNotification+"somebody who is logged in as that user has removed it.")
	})
}

func TestAnnouncementEndsWhenItsServiceStaysDown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.serveOther(func(resp http.ResponseWriter, _ *http.Request) { resp.WriteHeader(http.StatusServiceUnavailable) })
		w.subscribe("Bob", "other.test")
		w.announces = true
		w.set("Bob", phone, "")
		w.want(int((announceFor + 2*maxBackoff) / time.Second))
		if pending := w.state.Announcements(); len(pending) > 0 {
			t.Errorf("still pending: %+v", pending)
		}
	})
}
