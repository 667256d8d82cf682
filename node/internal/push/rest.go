package push

import (
	"maps"
	"time"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/stopwatch"
)

// restFor is how long a device gets only new pages after its push service has refused the request itself.
// Retries would not help, and ntfy blocks an address for all users after 30 failed logins.
const restFor = 5 * time.Minute

// rest measures how long a device has been resting.
type rest struct {
	until time.Time // the device's RestsUntil, which changes if a test begins another rest
	age   stopwatch.Stopwatch
}

// isResting reports whether a device was refused within restFor.
func (t *term) isResting(d fsm.Device) bool {
	if d.RestsUntil.IsZero() {
		return false
	}
	k := deviceKey{d.User, d.Key}
	r := t.rests[k]
	if !r.until.Equal(d.RestsUntil) {
		estimate := restFor - d.RestsUntil.Sub(t.Now())
		r = rest{d.RestsUntil, stopwatch.Resume(estimate, 0, restFor)}
		t.rests[k] = r
	}
	return r.age.Elapsed() < restFor
}

// mayInterruptRest reports whether an attempt may start although its device rests. The refusal may have been
// a proxy's mistake, so each urgent message that the device lacks gets one attempt, and so does each new
// alert or reminder of one. A user gets one of those a minute, which is the rate at which ntfy forgives failed logins.
func (t *term) mayInterruptRest(a *attempt) bool {
	page := t.trialsOf(a)
	return (a.isFirstUrgent() || a.alerts) && page != nil && !page.refusedAtRest[a.deviceKey()] &&
		t.riskedLogin[a.user].Elapsed() >= notifyInterval
}

// updateRest handles the answer to an attempt.
func (t *term) updateRest(a *attempt) {
	if a.resting && a.answer.accepted() {
		delete(t.riskedLogin, a.user) // no login has failed, so the user's other devices need not wait
	}
	if page := t.trialsOf(a); page != nil && a.answer.accepted() {
		delete(page.refusedAtRest, a.deviceKey())
	}
	if !a.answer.needsRest() {
		return
	}
	// While the cluster's time stands still, isResting cannot tell the new rest from the last one.
	delete(t.rests, a.deviceKey())
	if page := t.trialsOf(a); page != nil {
		t.riskedLogin[a.user] = stopwatch.Start()
		if a.resting {
			page.refusedAtRest[a.deviceKey()] = true
		}
	}
}

// forgetRests drops the rests of devices that work again or are gone, and the limits that have passed.
func (t *term) forgetRests() {
	maps.DeleteFunc(t.riskedLogin, func(_ string, age stopwatch.Stopwatch) bool { return age.Elapsed() >= notifyInterval })
	maps.DeleteFunc(t.rests, func(k deviceKey, _ rest) bool {
		d, _ := t.State.Device(k.user, k.device)
		return d.RestsUntil.IsZero()
	})
}
