package push

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
)

const (
	// testTimeout is below the default command timeout, so that the user learns why a test has failed.
	testTimeout = 4 * time.Second

	// maxTesters is how many users may have tested a device recently. It bounds the limiter's memory.
	maxTesters = 10_000
)

// testRate limits the tests of one user.
var testRate = fair.Rate{Burst: 10, Every: 30 * time.Second}

// Test answers a [parley.TestDevice] query on the leader. store is as for [Sender.Run].
func (s *Sender) Test(ctx context.Context, q parley.TestDevice, store func(fsm.NotificationProgress) error) (parley.Result, error) {
	d, refusal := s.State.DeviceToTest(q)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	if wait := s.tests.take(d.User, time.Now()); wait > 0 {
		return parley.Result{Code: parley.CodeBadRequest, Reason: parley.ReasonTestRateLimit, Detail: fmt.Sprintf(
			"limit of %d tests reached, and then one each %v: try again in %v",
			testRate.Burst, testRate.Every, max(wait.Round(time.Second), time.Second))}, nil
	}
	device, _ := parley.ParseDevice(d.Value)
	request, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	throttle := s.throttles.of(s.serviceOf(device))
	throttle.charge(time.Now(), d.User)
	a, err := s.send(request, device, s.newJob(jobTest, d.User, d.Item), testTimeout/2)
	if err != nil {
		return parley.Result{}, err
	}
	a.exhausted = throttle.observe(time.Now(), device, !d.FailingSince.IsZero(), a)
	if err := ctx.Err(); err != nil {
		return parley.Result{}, err
	}
	if reports := s.reportDevice(d.User, d.Item, a); len(reports) > 0 && a.isVerdict(failingAfter) {
		if err := store(fsm.NotificationProgress{Devices: reports}); err != nil {
			return parley.Result{}, err
		}
	}
	status := cmp.Or(a.Text, "the device or the policy has changed during the test")
	return parley.Result{Test: &parley.DeviceTest{Accepted: a.accepted(), Status: status}}, nil
}

// testLimiter has a token bucket for each user who has tested a device recently.
type testLimiter struct {
	mu      sync.Mutex
	buckets map[string]*fair.TokenBucket
}

// take takes a token from a user's bucket. If there is none, it returns the time until the next.
func (l *testLimiter) take(user string, now time.Time) (wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.buckets == nil {
		l.buckets = make(map[string]*fair.TokenBucket)
	}
	maps.DeleteFunc(l.buckets, func(_ string, b *fair.TokenBucket) bool { return b.Tokens(now, testRate) == testRate.Burst })
	if l.buckets[user] == nil {
		if len(l.buckets) >= maxTesters {
			return testRate.Every
		}
		l.buckets[user] = new(fair.TokenBucket)
	}
	return l.buckets[user].Take(now, testRate)
}
