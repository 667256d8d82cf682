package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// notifications executes the script line "notifications", which prints the notification state.
func (s *script) notifications() string {
	a := s.f.NotificationState()
	slices.Sort(a.Candidates)
	out := fmt.Sprintf("on=%v key=%s up to %d candidates=%q deliveries=%v\n",
		a.On, a.Key, a.UpTo.Index(), a.Candidates, s.f.PendingDeliveries())
	for _, u := range a.Urgent {
		out += fmt.Sprintf("  urgent %d in %q from %s\n", u.ID.Index(), u.Mailbox, u.From)
	}
	return out
}

func TestDevicesAndUrgentMessagesHaveLimits(t *testing.T) {
	s := newScript(t)
	s.line("register ann v")
	s.line("as admin pushhosts ntfy.test")
	fill := func(format string, limit int) {
		t.Helper()
		for i := range limit + 1 {
			if got := s.line("as ann 1.0 1.0 " + fmt.Sprintf(format, i)); strings.HasPrefix(got, "ok") != (i < limit) {
				t.Fatalf("%s: %s", fmt.Sprintf(format, i), got)
			}
		}
	}
	for range 2 { // works again, because devices are replaced and urgent messages expire
		fill(`setprofile ann device:%d {"endpoint":"https://ntfy.test/"}`, maxDevices)
		fill("urgent ann ann %d", 20)
		s.line("time 30m")
		s.line("lead")
	}
}

// TestNewGenerationKeepsKeysAndDevices checks that push subscriptions survive a restore, and that
// old messages do not notify again.
func TestNewGenerationKeepsKeysAndDevices(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{
		"create ann", "as admin pushhosts ntfy.test", `setprofile ann device:1 {"endpoint":"https://ntfy.test/"}`,
		"send _ ann hi", "progress 0 keys a-delivery",
	} {
		s.line(line)
	}
	if err := s.f.BeginGeneration(raft.Server{ID: "new", Address: "n1"}, epoch, false); err != nil {
		t.Fatal(err)
	}
	s.line("restart")
	if a := s.f.NotificationState(); !a.On || a.Key != "keys" || len(a.Candidates)+len(s.f.PendingDeliveries()) > 0 {
		t.Error(s.notifications())
	}
}
