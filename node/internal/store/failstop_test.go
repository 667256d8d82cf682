package store

import (
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
)

// While a store opens, nobody is told of a failure, so the operation's error must have the cause.
func TestSlowDiskIsNamedWhileOpening(t *testing.T) {
	s := &failStop{timeout: time.Millisecond}
	err := s.do("reading the log", func() error {
		wait.Until(t, "the watchdog fires", s.failed.Load)
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "reading the log has not ended after 1ms") {
		t.Errorf("got %v", err)
	}
}
