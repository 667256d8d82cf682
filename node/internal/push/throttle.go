package push

import (
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// ntfyRate is the rate limit that ntfy has by default for each address.
var ntfyRate = fair.Rate{Burst: 60, Every: limitEvery}

const (
	limitEvery = 5 * time.Second // how often ntfy's bucket gains a token
	// urgentReserve is how many of its tokens only the first notifications of urgent messages may take.
	urgentReserve = 30

	// After a 429, a service gets no request for pauseFor. Then it gets one at a time, and each that it
	// accepts allows windowGrowth more (slow start).
	pauseFor     = limitEvery
	windowGrowth = 3
	// exhaustedAfter is how long a service must answer only 429 before its devices count as failing.
	exhaustedAfter = time.Minute

	// How often ntfy is asked whether it exempts this node. A wrong yes would cost more than a wrong no.
	recheckExempt  = time.Minute
	recheckLimited = 10 * time.Minute
)

// throttle keeps the requests to one push service within its rate limit. See ADR 109.
//
// Waiting for a 429 is not enough: by then, reminders have taken the tokens that the next urgent
// message needs. So throttle keeps a copy of ntfy's default token bucket. While the service is known
// to have a limit, only first notifications of urgent messages may empty it.
type throttle struct {
	mu     sync.Mutex
	bucket fair.TokenBucket

	isNtfy  bool      // it has answered as ntfy does
	exempt  bool      // ntfy has said that its limit does not apply to this node
	checkAt time.Time // when to ask that again

	limitedUntil time.Time // a recent 429 has shown that it has a limit
	pausedUntil  time.Time
	window       int       // how many requests may be in flight after a 429; 0 means no limit
	refusedSince time.Time // the first 429 since it last accepted a request

	// probes says when each user last had the first request after a pause. Under a flood no other
	// request is accepted, so users take turns. A turn counts for notifyInterval.
	probes map[string]time.Time
}

// throttles has a throttle for each entry of parley.PushHosts that was used.
type throttles struct {
	mu        sync.Mutex
	byService map[string]*throttle
}

func (all *throttles) of(service string) *throttle {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byService == nil {
		all.byService = make(map[string]*throttle)
	}
	if all.byService[service] == nil {
		all.byService[service] = &throttle{probes: make(map[string]time.Time)}
	}
	return all.byService[service]
}

// scarce returns the services at which requests may have to wait for each other.
func (all *throttles) scarce(now time.Time) map[string]bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	scarce := make(map[string]bool)
	for service, th := range all.byService {
		th.mu.Lock()
		scarce[service] = th.isLimited(now) || th.window > 0
		th.mu.Unlock()
	}
	return scarce
}

// isLimited reports whether the service is known to have a rate limit. mu is held.
func (th *throttle) isLimited(now time.Time) bool {
	return th.isNtfy && !th.exempt || now.Before(th.limitedUntil)
}

// allows reports whether a request may start while inFlight others are running. firstUrgent says
// that it is the first notification of an urgent message for its device.
func (th *throttle) allows(now time.Time, inFlight int, firstUrgent bool) bool {
	th.mu.Lock()
	defer th.mu.Unlock()
	if now.Before(th.pausedUntil) || th.window > 0 && inFlight >= th.window {
		return false
	}
	aboveReserve := th.bucket.Tokens(now, ntfyRate) > urgentReserve
	return firstUrgent || aboveReserve || !th.isLimited(now)
}

// lastProbe returns when a user last had the first request after a pause, or the zero time if that
// no longer counts.
func (th *throttle) lastProbe(now time.Time, user string) time.Time {
	th.mu.Lock()
	defer th.mu.Unlock()
	if at := th.probes[user]; now.Sub(at) < notifyInterval {
		return at
	}
	return time.Time{}
}

// charge takes a token, if there is one, for a request to a device of a user.
func (th *throttle) charge(now time.Time, user string) {
	th.mu.Lock()
	defer th.mu.Unlock()
	if th.window == 1 {
		maps.DeleteFunc(th.probes, func(_ string, at time.Time) bool { return now.Sub(at) >= notifyInterval })
		th.probes[user] = now
	}
	if th.bucket.Take(now, ntfyRate) > 0 {
		th.bucket.Drain(now, ntfyRate)
	}
}

// refund returns the token of a request that the service has not counted. Otherwise the retries for a
// few failing devices would stop the reminders for all others.
func (th *throttle) refund() {
	th.mu.Lock()
	defer th.mu.Unlock()
	th.bucket.Adjust(-1, ntfyRate)
}

// observe learns from the answer for a device; failing says that this was known to fail before. It reports
// whether the service has answered nothing but 429 for exhaustedAfter, as it does when a daily quota is used up.
func (th *throttle) observe(now time.Time, d parley.Device, failing bool, a answer) (exhausted bool) {
	th.mu.Lock()
	defer th.mu.Unlock()
	switch {
	case a.Status == http.StatusTooManyRequests:
		th.pausedUntil = now.Add(pauseFor)
		th.window = 1
		if !failing { // otherwise the limit may be that of the device alone
			th.bucket.Drain(now, ntfyRate)
		}
		if !d.IsBrowser() { // their services limit each subscription, and far above ntfy's rate
			th.limitedUntil = now.Add(parley.UrgentFor)
		}
		if th.refusedSince.IsZero() {
			th.refusedSince = now
		}
		return now.Sub(th.refusedSince) >= exhaustedAfter
	case a.accepted():
		th.isNtfy = th.isNtfy || a.FromNtfy
		th.refusedSince = time.Time{}
		if th.window > 0 {
			th.window += windowGrowth
		}
		if th.window >= minPerStep {
			th.window = 0
		}
	}
	return false
}

// startCheck reports whether it is time to ask ntfy if this node is exempt. If so, the caller must
// pass the answer to setExempt.
func (th *throttle) startCheck(now time.Time) bool {
	th.mu.Lock()
	defer th.mu.Unlock()
	if now.Before(th.checkAt) {
		return false
	}
	th.checkAt = now.Add(recheckLimited)
	return true
}

func (th *throttle) setExempt(now time.Time, exempt bool) {
	th.mu.Lock()
	defer th.mu.Unlock()
	th.exempt = exempt
	if exempt {
		th.checkAt = now.Add(recheckExempt)
	}
}
