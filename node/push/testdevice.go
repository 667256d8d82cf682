package push

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

const (
	// testTimeout is below the default command timeout, so that the user learns why a test has failed.
	testTimeout = 4 * time.Second

	// The token bucket for the tests of one user.
	testBurst = 10
	testEvery = 30 * time.Second
	// maxTesters is how many users may have tested a device recently. It bounds the limiter's memory.
	maxTesters = 10_000
)

// Test answers a [parley.TestDevice] query on the leader. store is as for [Sender.Run].
func (s *Sender) Test(ctx context.Context, q parley.TestDevice, store func(fsm.NotificationProgress) error) (parley.Result, error) {
	d, refusal := s.State.DeviceToTest(q)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	if wait := s.tests.take(d.User, time.Now()); wait > 0 {
		return parley.Result{Code: parley.CodeBadRequest, Reason: parley.ReasonTestRateLimit, Detail: fmt.Sprintf(
			"limit of %d tests reached, and then one each %v: try again in %v",
			testBurst, testEvery, max(wait.Round(time.Second), time.Second))}, nil
	}
	device, _ := parley.ParseDevice(d.Value)
	test := &Notification{Title: "Test", Body: "This device gets the notifications of Parley.", Renotify: true}
	request, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	throttle := s.throttles.of(s.State.Policy().PushHosts.Service(device.Host()))
	throttle.charge(s.Now(), d.User)
	a := s.post(request, device, test, s.State.NotificationState().Key)
	a.exhausted = throttle.observe(s.Now(), device, !d.FailingSince.IsZero(), a)
	if err := ctx.Err(); err != nil {
		return parley.Result{}, err
	}
	if reports := s.reportDevice(d.User, d.Item, a); len(reports) > 0 && a.isVerdict(failingAfter) {
		if err := store(fsm.NotificationProgress{Devices: reports}); err != nil {
			return parley.Result{}, err
		}
	}
	return parley.Result{Test: &parley.DeviceTest{Accepted: a.accepted(), Status: a.text}}, nil
}

// testLimiter has a token bucket for each user who has tested a device recently.
type testLimiter struct {
	mu     sync.Mutex
	fullAt map[string]time.Time // when each user's bucket will be full again
}

// take takes a token from a user's bucket. If there is none, it returns the time until the next.
func (l *testLimiter) take(user string, now time.Time) (wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fullAt == nil {
		l.fullAt = make(map[string]time.Time)
	}
	maps.DeleteFunc(l.fullAt, func(_ string, full time.Time) bool { return full.Before(now) })
	full, known := l.fullAt[user]
	if !known {
		if len(l.fullAt) >= maxTesters {
			return testEvery
		}
		full = now
	}
	full = full.Add(testEvery)
	if wait = full.Sub(now) - testBurst*testEvery; wait > 0 {
		return wait
	}
	l.fullAt[user] = full
	return 0
}
