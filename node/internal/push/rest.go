package push

import (
	"maps"
	"time"

	"github.com/parley-chat/parley/internal/stopwatch"
)

// restFor is how long a device gets nothing after its push service has refused the request itself.
// Retries would not help, and ntfy blocks an address for all users after 30 failed logins.
const restFor = 5 * time.Minute

// rest measures how long a device has been resting.
type rest struct {
	until time.Time // the device's RestsUntil, which changes if a test begins another rest
	age   stopwatch.Stopwatch
}

// isResting reports whether the device of an attempt was refused within restFor.
func (t *term) isResting(a *attempt) bool {
	d, _ := t.State.Device(a.user, a.device)
	if d.RestsUntil.IsZero() {
		return false
	}
	r := t.rests[a.deviceKey()]
	if !r.until.Equal(d.RestsUntil) {
		estimate := restFor - d.RestsUntil.Sub(t.Now())
		r = rest{d.RestsUntil, stopwatch.Resume(estimate, 0, restFor)}
		t.rests[a.deviceKey()] = r
	}
	return r.age.Elapsed() < restFor
}

// updateRest handles the answer to an attempt.
func (t *term) updateRest(a *attempt) {
	if a.answer.needsRest() {
		// While the cluster's time stands still, isResting cannot tell the new rest from the last one.
		delete(t.rests, a.deviceKey())
	}
}

// forgetRests drops the rests of devices that work again or are gone.
func (t *term) forgetRests() {
	maps.DeleteFunc(t.rests, func(k deviceKey, _ rest) bool {
		d, _ := t.State.Device(k.user, k.device)
		return d.RestsUntil.IsZero()
	})
}
