package irc_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// stall stops the watches of the clients in a room that do not read, with more than fits their outboxes.
func (s *script) stall(room string) { s.steps("api ann counts " + room + " 5000") }

// A slow client gets each change at its place among the messages, although the roster is ahead of it.
func TestSlowClientGetsChangesInOrder(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.stall("#a")
		s.steps("ann << * :5000", "api ann says #a before", "api ann hides #a topic", "api ann says #a after", "ann << * :after")
		s.steps("s0 > JOIN #a", "s0 << * 366 *", "s0 > QUIT", "s0 << ERROR *")
		s.steps("bob << * :5000", "bob < * :before", "bob < :ann!* MODE #a +st", "bob < :ann!* TOPIC #a topic", "bob < * :after",
			"bob < :s0!* JOIN #a", "bob < :s0!* QUIT *", "bob .")
	})
}

// A client that has fallen behind by more events than the node remembers still learns the outcome.
func TestResyncReadsRoomsAgain(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.steps("s0 > JOIN #b", "s0 << * 366 *", "bob > JOIN #b", "bob << * 366 *", "s0 > PART #b", "s0 << * PART #b")
		s.stall("#a")
		s.steps("ann << * :5000", "ann > QUIT", "ann << ERROR *")
		s.steps("api ann says #a gone", "api bob joins #b", "api s1 joins #b", "api x fills #b 300", "api ann hides #a topic")
		s.steps("bob << :n1.parley TOPIC #a topic", "bob > NAMES #b", "bob << * 353 bob = #b :bob s1")
	})
}

// Clients that do not read cannot keep the roster of a room outdated for the others.
func TestStalledClientsHideNoChange(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.stall("#a")
		s.steps("api ann hides #a topic")
		s.within(2*time.Second, "s0 > JOIN #a", "s0 < :s0!* JOIN #a", "s0 < * 332 s0 #a topic", "s0 << * 366 *")
		s.within(time.Millisecond, "api ann removes #a bob", "s0 < :ann!* KICK #a bob removed")
	})
}

// A watch from the start that is interrupted has no ID to resume from, so the rooms are read again.
func TestInterruptedWatchMissesNoChange(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.steps("ann > QUIT", "ann << ERROR *", "bob > QUIT", "bob << ERROR *", "connect bob", "bob << * 366 *")
		lost := parley.Errorf(parley.CodeNotLeader, "injected")
		s.virtual.OnWatch(func(string) error { return lost })
		s.virtual.EndWatches(lost)
		s.steps("api ann removes #a bob", "bob .")
		s.virtual.OnWatch(nil)
		s.steps("bob < :bob!* PART #a")
	})
}

func TestIdleRoomsAreNotPolled(t *testing.T) {
	withAttackers(t, func(s *script) {
		var last atomic.Value
		s.virtual.OnGet(func(q parley.Query) error {
			last.Store(fmt.Sprintf("%T", q))
			return nil
		})
		s.steps("wait 40s")
		if q := last.Load(); q != nil {
			s.fatalf("asked for %v, although all members are online with IRC", q)
		}
	})
}
