package push

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// Each push service has limits of its own, so a slow one delays no other.
const (
	// Many alerts are spread evenly over some steps, so that they take little from messages at any time.
	spreadOver  = 8
	minPerStep  = 100
	maxPerStep  = 400
	maxInFlight = 500 // retries leave a half to first attempts
)

type outcome string

const (
	sent     outcome = "sent"
	failed   outcome = "failed"
	gone     outcome = "gone"
	lost     outcome = "lost"
	needless outcome = "" // the message was read, confirmed or taken back meanwhile
)

// attempt is one attempt of a delivery.
type attempt struct {
	key
	ring    ring
	note    *note // the goroutine of the attempt reads only its stored fields, which do not change
	item    fsm.Item
	service string             // see parley.PushHosts
	since   parley.Incarnation // of the user
	rank    int                // among the attempts for its user
	outcome outcome
}

// ring is an alert on a device. A device rings once, even if several users have added it.
type ring struct {
	device  parley.Device // without its label
	message parley.MessageID
	round   int
}

// startDeliveries starts attempts, as far as the limits of their services allow.
func (t *term) startDeliveries(ctx context.Context, keys string) {
	maps.DeleteFunc(t.told, func(_ ring, at time.Time) bool { return !at.IsZero() && t.now.Sub(at) > 2*ringEvery })
	due, started := t.dueAttempts(), make(map[string]int)
	t.setPace(due)
	for _, a := range due {
		switch at, known := t.told[a.ring]; {
		case !at.IsZero():
			t.remove(a.key)
		case known, started[a.service] == t.pace[a.service], t.inFlight[a.service] >= maxInFlight:
		case a.note.failures > 0 && t.inFlight[a.service] >= maxInFlight/2:
		default:
			t.start(ctx, a, keys, time.Duration(started[a.service])*stepEvery/time.Duration(t.pace[a.service]))
			started[a.service]++
		}
	}
}

// setPace chooses how many attempts each service gets in a step. That number does not fall while attempts wait.
func (t *term) setPace(due []*attempt) {
	pace := make(map[string]int)
	for _, a := range due {
		pace[a.service]++
	}
	for service, waiting := range pace {
		pace[service] = min(max(minPerStep, t.pace[service], waiting/spreadOver+1), maxPerStep)
	}
	t.pace = pace
}

// dueAttempts returns the attempts that can begin, in a fair order. Each user has one turn before any user has two, and
// older users come first. So strangers who make many users delay only each other.
func (t *term) dueAttempts() (due []*attempt) {
	for k, n := range t.all {
		if !k.isDelivery() || n.started || t.now.Before(n.retryAt) {
			continue
		}
		if n.next == nil {
			n.next = t.prepare(k, n)
		}
		if n.next == nil {
			t.remove(k)
		} else {
			due = append(due, n.next)
		}
	}
	slices.SortFunc(due, func(a, b *attempt) int {
		return cmp.Or(cmp.Compare(a.since, b.since), a.note.failures-b.note.failures, b.ring.round-a.ring.round, cmp.Compare(a.message, b.message))
	})
	for i, a := range due {
		if a.rank = 0; i > 0 && due[i-1].since == a.since {
			a.rank = due[i-1].rank + 1
		}
	}
	slices.SortStableFunc(due, func(a, b *attempt) int {
		return cmp.Or(min(a.note.failures, 1)-min(b.note.failures, 1), a.rank-b.rank)
	})
	return due
}

// prepare returns the next attempt of a delivery, or nil if its device must not be called any more.
func (t *term) prepare(k key, n *note) *attempt {
	l, _ := t.State.Subscriber(k.mailbox, k.user)
	i := slices.IndexFunc(l.Devices, func(d fsm.Item) bool { return d.Key == k.device })
	if i < 0 {
		return nil
	}
	d, _ := parley.ParseDevice(l.Devices[i].Value)
	service := t.State.Policy().PushHosts.Service(d.Host())
	if service == "" {
		return nil
	}
	d.Label = ""
	return &attempt{key: k, ring: ring{d, k.message, n.Round}, note: n, item: l.Devices[i], service: service, since: l.Incarnation}
}

func (t *term) start(ctx context.Context, a *attempt, keys string, delay time.Duration) {
	a.note.started, a.note.next, t.told[a.ring] = true, nil, time.Time{}
	t.inFlight[a.service]++
	t.running.Go(func() {
		if a.outcome = failed; pause.For(ctx, delay) {
			a.outcome = t.deliver(ctx, a, keys)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.results = append(t.results, a)
	})
}

// collectResults ends the deliveries that are done, and returns the devices that are gone.
func (t *term) collectResults() (devices []fsm.GoneDevice) {
	t.mu.Lock()
	results := t.results
	t.results = nil
	t.mu.Unlock()
	for _, a := range results {
		t.inFlight[a.service]--
		delete(t.told, a.ring)
		n := a.note
		switch {
		case a.outcome == sent:
			t.told[a.ring] = t.now
		case a.outcome == gone:
			devices = append(devices, fsm.GoneDevice{User: a.user, Device: a.item})
		case a.outcome == failed && n.age(t.now) >= retryFor:
			a.outcome = lost
			t.warn("cannot deliver an alert, giving up", "user", a.user, "service", a.service, "after", retryFor)
		}
		if a.outcome != needless {
			t.count(a.outcome)
		}
		if a.outcome == failed {
			n.failures++
			n.started, n.retryAt = false, t.now.Add(pause.Backoff(n.failures, stepEvery, 30*time.Second))
		} else if t.all[a.key] == n { // otherwise the next round has replaced it
			t.remove(a.key)
		}
	}
	return devices
}
