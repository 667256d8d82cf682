package client

import (
	"math/rand/v2"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

// The bounds of the client's exponential backoffs. Many clients lose the same leader at the
// same moment, so all waits have a lot of jitter, which avoids a thundering herd.
const (
	minRoundWait = 20 * time.Millisecond // shortest wait between two rounds of a search
	maxRoundWait = time.Second           // longest wait between two rounds, or two searches

	minSilenceWait = 50 * time.Millisecond  // shortest wait between searches while the server is silent
	minRetryWait   = 10 * time.Millisecond  // shortest wait before a query or watch is retried
	maxRetryWait   = 500 * time.Millisecond // longest such wait
	maxJitter      = 20 * time.Millisecond  // longest wait before the first attempt after a lost connection or a redirect
)

// roundWait is the wait after round n of a search, counted from 0.
func roundWait(n int) time.Duration { return pause.Jitter(grow(minRoundWait, n, maxRoundWait)) }

// retryWait is the wait after failure n of a query or watch, counted from 0.
func retryWait(n int) time.Duration { return pause.Jitter(grow(minRetryWait, n, maxRetryWait)) }

// silenceWait is the wait after search n for another leader, counted from 0, while the
// server is silent.
func silenceWait(n int) time.Duration { return pause.Jitter(grow(minSilenceWait, n, maxRoundWait)) }

// grow returns first × 1.5ⁿ, capped at last.
func grow(first time.Duration, n int, last time.Duration) time.Duration {
	d := first
	for ; n > 0 && d < last; n-- {
		d += d / 2
	}
	return min(d, last)
}

// headStart is how long the client waits in round n before it tries the next server in
// parallel.
func headStart(first time.Duration, n int) time.Duration {
	return pause.Jitter(grow(first, n, maxHeadStart))
}

// jitterTimeout shortens a timeout by up to a quarter, at random. Otherwise, clients
// that began to wait together would also give up together.
func jitterTimeout(d time.Duration) time.Duration { return d - rand.N(d/4+1) }
