package fair

import "time"

// Rate configures a [TokenBucket].
type Rate struct {
	Burst int           // how many tokens a full bucket holds
	Every time.Duration // how long the bucket takes to gain one token
}

// fillTime returns how long an empty bucket takes to become full.
func (r Rate) fillTime() time.Duration { return time.Duration(r.Burst) * r.Every }

// TokenBucket is a rate limit that stores only the time at which the bucket will be full again (the
// generic cell rate algorithm). It takes eight bytes and has no pointers, so large tables of buckets are cheap.
//
// The zero value is a full bucket. All calls for one bucket must pass the same Rate, and must not overlap.
type TokenBucket struct {
	fullAt time.Duration // see sinceEpoch
}

var processStart = time.Now()

// sinceEpoch converts a time to a number, by the monotonic clock if t has a reading of it. The epoch is
// a century ago, so that a zero bucket is also full by a clock that is behind that of the process.
func sinceEpoch(t time.Time) time.Duration {
	const century = 100 * 365 * 24 * time.Hour
	return century + t.Sub(processStart)
}

// Take takes a token and returns 0. If there is none, it takes nothing and returns the time until the next one.
func (b *TokenBucket) Take(now time.Time, r Rate) (wait time.Duration) {
	wait = b.Reserve(now, r)
	if wait > 0 {
		b.Adjust(-1, r)
	}
	return wait
}

// Reserve takes a token even if that puts the bucket into debt, and returns how long the caller must
// wait before it acts.
func (b *TokenBucket) Reserve(now time.Time, r Rate) (wait time.Duration) {
	at := sinceEpoch(now)
	b.fullAt = max(b.fullAt, at) + r.Every
	return max(b.fullAt-at-r.fillTime(), 0)
}

// Adjust corrects the cost of the last Take or Reserve. It takes n more tokens, even if that puts the
// bucket into debt, or gives tokens back if n is negative.
func (b *TokenBucket) Adjust(n int, r Rate) { b.fullAt += time.Duration(n) * r.Every }

// Drain leaves the bucket with neither tokens nor debt.
func (b *TokenBucket) Drain(now time.Time, r Rate) { b.fullAt = sinceEpoch(now) + r.fillTime() }

// Tokens returns how many whole tokens the bucket holds.
func (b *TokenBucket) Tokens(now time.Time, r Rate) int {
	untilFull := max(b.fullAt-sinceEpoch(now), 0)
	return int(max(r.fillTime()-untilFull, 0) / r.Every)
}
