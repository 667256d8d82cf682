package harness

import (
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
)

// Eventually polls f until it returns nil. After wait.Timeout, it fails the test with the last error.
func Eventually(t *testing.T, f func() error) {
	t.Helper()
	EventuallyWithin(t, wait.Timeout, f)
}

// EventuallyWithin is like Eventually, but takes the time limit.
func EventuallyWithin(t *testing.T, limit time.Duration, f func() error) {
	t.Helper()
	began := time.Now()
	for {
		err := f()
		if err == nil {
			return
		}
		if time.Since(began) > limit {
			t.Fatalf("still failing after %v: %v", limit, err)
		}
		// Back off, so that polling does not slow down what it waits for.
		time.Sleep(20*time.Millisecond + min(time.Since(began)/4, 200*time.Millisecond))
	}
}
