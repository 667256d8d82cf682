package push

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/internal/fair"
)

// outages tracks the push services whose latest attempt failed, for the warnings in "parley status".
type outages struct {
	logLimit  fair.LogLines
	mu        sync.Mutex
	byService map[string]outage
}

// outage is an unbroken series of failed attempts at one push service.
type outage struct {
	first, last time.Time
	lastError   string
}

// warnAfter is how long a push service must fail without a success before operators are warned.
const warnAfter = 30 * time.Second

func (o *outages) clear(service string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.byService, service)
}

func (s *Sender) reportFailure(a *attempt, why string) {
	s.warn("cannot deliver a notification, retrying", "user", a.user, "service", a.service, "error", why)
	s.outages.mu.Lock()
	defer s.outages.mu.Unlock()
	t := s.outages.byService[a.service]
	now := time.Now()
	if now.Sub(t.last) > retryFor {
		t.first = now
	}
	s.outages.byService[a.service] = outage{t.first, now, oneLine(why, maxText)}
}

// Warnings returns a line for operators about each push service that keeps failing, or that only
// other nodes reach.
func (s *Sender) Warnings() (lines []string) {
	s.outages.mu.Lock()
	defer s.outages.mu.Unlock()
	for _, service := range slices.Sorted(maps.Keys(s.outages.byService)) {
		t := s.outages.byService[service]
		if t.last.Sub(t.first) >= warnAfter && time.Since(t.last) < retryFor {
			lines = append(lines, fmt.Sprintf(
				"%s accepts no notifications (%s): check that it runs and that the nodes reach it; the log names the users",
				service, t.lastError))
		}
	}
	return append(lines, s.detours.warnings()...)
}

// warn logs a warning, subject to a rate limit. Users choose their devices, so without the limit
// they could fill the disk with log lines.
func (s *Sender) warn(text string, attributes ...any) {
	if ok, _ := s.outages.logLimit.Allow(time.Now()); ok {
		s.Logger.Warn(text, attributes...)
	}
}
