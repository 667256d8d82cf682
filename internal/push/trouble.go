package push

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/internal/fair"
)

// troubles are the push services whose last attempt has failed.
type troubles struct {
	lines fair.LogLines
	mu    sync.Mutex
	of    map[string]trouble
}

type trouble struct {
	first, last time.Time
	why         string
}

const warnAfter = 30 * time.Second // of failures without a success

func (ts *troubles) end(service string) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	delete(ts.of, service)
}

func (s *Sender) reportFailure(a *attempt, why string) {
	s.warn("cannot deliver an alert, retrying", "user", a.user, "service", a.service, "error", why)
	s.troubles.mu.Lock()
	defer s.troubles.mu.Unlock()
	t, now := s.troubles.of[a.service], time.Now()
	if now.Sub(t.last) > retryFor {
		t.first = now
	}
	s.troubles.of[a.service] = trouble{t.first, now, oneLine(why, maxText)}
}

// Warnings returns a line for operators about each push service that takes no alerts.
func (s *Sender) Warnings() (lines []string) {
	s.troubles.mu.Lock()
	defer s.troubles.mu.Unlock()
	for _, service := range slices.Sorted(maps.Keys(s.troubles.of)) {
		if t := s.troubles.of[service]; t.last.Sub(t.first) >= warnAfter && time.Since(t.last) < retryFor {
			lines = append(lines, fmt.Sprintf("%s takes no alerts (%s): check that this node reaches it; the log names the users", service, t.why))
		}
	}
	return lines
}

// warn logs a line, unless there are too many. Users choose their devices, so they could fill the disk.
func (s *Sender) warn(text string, attributes ...any) {
	if ok, _ := s.troubles.lines.Allow(time.Now()); ok {
		s.Logger.Warn(text, attributes...)
	}
}
