package node

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// activity is what a node remembers of the last day, for people who look at the cluster. It is in
// memory only.
type activity struct {
	messages atomic.Uint64 // since the node has started

	mu            sync.Mutex
	elections     []parley.Election // the newest is the last one
	minutes       []uint32          // messages in each minute, the newest is the last one
	counted       uint64            // messages in minutes
	minuteStart   time.Time         // when the last minute ended
	leader        string            // the last one
	leaderLost    time.Time         // since when there is no leader
	leaderCrashed time.Time         // when the network reported that the leader had crashed
}

const (
	maxElections = 100
	maxMinutes   = 24 * 60
)

// recordCrash records that the network reports the crash of a node. Raft notices it later.
func (a *activity) recordCrash(node string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if node == a.leader {
		a.leaderCrashed = now
	}
}

// recordLeader records who leads, "" for nobody, and since when.
func (a *activity) recordLeader(leader string, term uint64, since time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if leader == "" {
		a.leaderLost = since
		if since.Sub(a.leaderCrashed) < time.Second { // an older report was wrong
			a.leaderLost = a.leaderCrashed
		}
		return
	}
	e := parley.Election{Time: since, Leader: leader, Previous: a.leader, Term: term}
	if !a.leaderLost.IsZero() {
		e.Pause = since.Sub(a.leaderLost)
	}
	a.leader, a.leaderLost = leader, time.Time{}
	if a.elections = append(a.elections, e); len(a.elections) > maxElections {
		a.elections = a.elections[1:]
	}
}

// countMessages counts new messages. Messages that a node only catches up with do not count.
func (a *activity) countMessages(events []fsm.Event) {
	n, since := uint64(0), time.Now().Add(-time.Minute)
	for i := range events {
		if e := &events[i]; e.Kind == fsm.EventMail && !isSenderCopy(e) && e.Message.Time.After(since) {
			n++
		}
	}
	a.messages.Add(n)
}

// isSenderCopy returns whether an event is the copy of a direct message for its sender.
func isSenderCopy(e *fsm.Event) bool { return e.Message.To != "" && e.Message.To[0] != '#' }

// tick is called each second. It adds a number for each minute.
func (a *activity) tick(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now.Sub(a.minuteStart) < time.Minute {
		return
	}
	all := a.messages.Load()
	if a.minutes = append(a.minutes, uint32(all-a.counted)); len(a.minutes) > maxMinutes {
		a.minutes = a.minutes[1:]
	}
	a.minuteStart, a.counted = now, all
}

// lastLeader returns the leader, or the last one if there is none.
func (a *activity) lastLeader() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.leader
}

// electionsAfter returns the elections after a time.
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
