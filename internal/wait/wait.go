// Package wait lets tests wait for conditions and channels, instead of sleeping for fixed times.
package wait

import (
	"flag"
	"testing"
	"time"
)

// Timeout fails a test whose code hangs. Working code never reaches it, even on a busy machine.
const Timeout = time.Minute

// Overlap lets eight parallel tests run at once, because they mostly wait. Go's default is one for
// each processor. Call it in TestMain before the flags are parsed, so that -parallel overrides it.
func Overlap() { _ = flag.Set("test.parallel", "8") } // TestMain has this flag

// Until polls until ok returns true.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(Timeout); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within %v: %s", Timeout, what)
		}
	}
}

// For returns the next value of a channel, or the zero value if it is closed.
func For[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(Timeout):
		t.Fatalf("not within %v: %s", Timeout, what)
		panic("unreachable")
	}
}
