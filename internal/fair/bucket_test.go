package fair

import (
	"testing"
	"time"
)

func TestTokenBucketLimitsBurstAndRate(t *testing.T) {
	rate := Rate{Burst: 2, Every: time.Second}
	for _, now := range []time.Time{time.Now(), time.Now().AddDate(-30, 0, 0)} {
		var b TokenBucket
		check := func(what string, got, want any) {
			t.Helper()
			if got != want {
				t.Errorf("in %d, %s: got %v, want %v", now.Year(), what, got, want)
			}
		}
		for range rate.Burst {
			check("wait during the burst", b.Take(now, rate), time.Duration(0))
		}
		check("wait after the burst", b.Take(now, rate), time.Second)
		check("wait after a refusal", b.Reserve(now, rate), time.Second)
		b.Adjust(3, rate)
		check("wait while in debt", b.Reserve(now, rate), 5*time.Second)
		check("tokens while in debt", b.Tokens(now, rate), 0)
		b.Drain(now, rate)
		check("tokens after 1.9 s", b.Tokens(now.Add(1900*time.Millisecond), rate), 1)
		check("tokens after an hour", b.Tokens(now.Add(time.Hour), rate), rate.Burst)
	}
}
