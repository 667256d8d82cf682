package harness

import (
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/lab/wait"
)

// Eventually polls until f returns nil.
func Eventually(t *testing.T, f func() error) { t.Helper(); EventuallyWithin(t, wait.Timeout, f) }

func EventuallyWithin(t *testing.T, patience time.Duration, f func() error) {
	t.Helper()
	began := time.Now()
	for {
		err := f()
		if err == nil {
			return
		}
		if time.Since(began) > patience {
			t.Fatalf("still not after %v: %v", patience, err)
		}
		time.Sleep(20*time.Millisecond + min(time.Since(began)/4, 200*time.Millisecond)) // polls must not slow down what they wait for
	}
}
