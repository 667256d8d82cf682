package fsm

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// lastUse remembers who has recently used a client. It is not replicated, and no command depends on it.
// Each node learns it from read markers in the log, and from presence queries, which reach all nodes. It
// is safe for concurrent use.
type lastUse struct {
	mu     sync.Mutex
	byUser map[string]time.Time // by case-folded name
	pruned time.Time            // when expired entries were last deleted
}

func (l *lastUse) note(user string, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byUser == nil {
		l.byUser = make(map[string]time.Time)
	}
	if at.Sub(l.pruned) >= parley.ActiveFor {
		maps.DeleteFunc(l.byUser, func(_ string, last time.Time) bool { return at.Sub(last) >= parley.ActiveFor })
		l.pruned = at
	}
	if at.After(l.byUser[user]) {
		l.byUser[strings.Clone(user)] = at
	}
}

func (l *lastUse) isActive(user string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(l.byUser[user]) < parley.ActiveFor
}

// NoteActive records on this node that a person is using a client. user comes from [FSM.Audience].
func (f *FSM) NoteActive(user string) {
	now := f.cfg.Now()
	f.mu.RLock()
	defer f.mu.RUnlock()
	f.st.lastUse.note(user, now)
}
