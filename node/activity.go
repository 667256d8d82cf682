package node

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// activity holds the recent elections and message rates that "parley status" can show. It is kept
// in memory only, so it starts empty after a restart.
type activity struct {
	started  time.Time     // when this node started; it never changes
	messages atomic.Uint64 // the number of new messages since this node started

	mu            sync.Mutex
	elections     []parley.Election // oldest first
	minutes       []uint32          // the number of messages in each past minute, oldest first
	counted       uint64            // the value of messages when the current minute began
	minuteStart   time.Time         // when the current minute began
	leader        string            // the current leader, or the last one while there is none
	leaderLost    time.Time         // since when there has been no leader; zero while there is one
	leaderCrashed time.Time         // when the network reported that the leader had crashed
}

const (
	maxElections = 100
	maxMinutes   = 24 * 60
)

// recordCrash notes the time if the network reports the crash of the leader. Raft notices it only
// later, so this gives a more exact start for the time without a leader.
func (a *activity) recordCrash(node string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if node == a.leader {
		a.leaderCrashed = now
	}
}

// recordLeader notes a change of leadership. leader is "" if there is no leader any more.
func (a *activity) recordLeader(leader string, term uint64, since time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if leader == "" {
		a.leaderLost = since
		if since.Sub(a.leaderCrashed) < time.Second { // an older crash report was a false alarm
			a.leaderLost = a.leaderCrashed
		}
		return
	}
	e := parley.Election{Time: since, Leader: leader, Previous: a.leader, Term: term}
	if !a.leaderLost.IsZero() {
		e.Pause = since.Sub(a.leaderLost)
	}
	a.leader, a.leaderLost = leader, time.Time{}
	a.elections = append(a.elections, e)
	if len(a.elections) > maxElections {
		a.elections = a.elections[1:]
	}
}

// countMessages counts the new messages among events. It skips those from before the start of this node,
// which it replays from its log, and those that are older than a minute, with which it only catches up.
func (a *activity) countMessages(events []fsm.Event) {
	var n uint64
	since := time.Now().Add(-time.Minute)
	if since.Before(a.started) {
		since = a.started
	}
	for i := range events {
		if e := &events[i]; e.Kind == fsm.EventMail && !isSenderCopy(e) && e.Message.Time.After(since) {
			n++
		}
	}
	a.messages.Add(n)
}

// isSenderCopy reports whether an event is the copy of a direct message for its own sender.
func isSenderCopy(e *fsm.Event) bool { return e.Message.To != "" && e.Message.To[0] != '#' }

// tick closes the current minute's message count once that minute is over. It is called every second.
func (a *activity) tick(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now.Sub(a.minuteStart) < time.Minute {
		return
	}
	all := a.messages.Load()
	a.minutes = append(a.minutes, uint32(all-a.counted))
	if len(a.minutes) > maxMinutes {
		a.minutes = a.minutes[1:]
	}
	a.minuteStart, a.counted = now, all
}

// lastLeader returns the name of the current leader, or of the last one while there is none.
func (a *activity) lastLeader() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.leader
}

// electionsAfter returns the recorded elections that happened after t, oldest first.
func (a *activity) electionsAfter(t time.Time) []parley.Election {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := len(a.elections)
	for i > 0 && a.elections[i-1].Time.After(t) {
		i--
	}
	return slices.Clone(a.elections[i:])
}

func (a *activity) get() *parley.Activity {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := a.messages.Load()
	minutes := append(slices.Clone(a.minutes), uint32(all-a.counted))
	return &parley.Activity{Elections: slices.Clone(a.elections), Minutes: minutes, Messages: all}
}
