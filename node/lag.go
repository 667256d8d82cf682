package node

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// A node lags if it lacks lagAlarm committed entries, or one that was committed lagTime ago. The number
// alone would not do, because a few large entries can be too much for a slow line.
const (
	lagAlarm = 4096
	lagTime  = 30 * time.Second
)

// lags reports whether a node lags, according to the reports of all nodes that have answered.
func lags(id identity, identities map[string]identity) bool {
	for _, other := range identities {
		if id.Last+lagAlarm < other.Commit || slices.Contains(other.Laggards, id.ID) && id.Last < other.Commit {
			return true
		}
	}
	return false
}

// lagTracker is the leader's record of how long each follower has been behind. It is safe for concurrent use.
type lagTracker struct {
	mu    sync.Mutex
	goals map[string]lagGoal // by node name
}

// lagGoal is a log index that a follower must reach within lagTime.
type lagGoal struct {
	index  uint64
	since  time.Time
	missed bool // the follower lags, until it reaches a goal in time again
}

// observe records the last index of a follower's log, and the leader's commit index. It reports
// whether the follower has just begun to lag.
func (t *lagTracker) observe(name string, last, commit uint64, now time.Time) (began bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.goals == nil {
		t.goals = make(map[string]lagGoal)
	}
	goal, known := t.goals[name]
	late := known && now.Sub(goal.since) > lagTime
	switch {
	case last >= goal.index:
		goal = lagGoal{index: commit, since: now, missed: goal.missed && late && last < commit}
	case late:
		began, goal.missed = !goal.missed, true
	}
	t.goals[name] = goal
	return began
}

// forget drops the record of a follower that does not answer. Its time counts from its return.
func (t *lagTracker) forget(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.goals, name)
}

// reset drops all records, at the start of a time of leadership.
func (t *lagTracker) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.goals)
}

// laggards returns the sorted names of the followers that have missed their goal.
func (t *lagTracker) laggards() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.goals)), func(name string) bool { return !t.goals[name].missed })
}
