package classic

import (
	"sync"
	"time"

	"github.com/parley-chat/parley"
)

// passiveReaders limits for how long messages are repeated to clients behind a proxy that only connect and
// read. They never send a command that says that they have read. Without a limit, their mailboxes fill up.
//
// It remembers for each user what a proxy has taken. A message counts as read some time after a proxy has
// taken it, or when maxUnproven newer ones have followed it, because no proxy can hold so many.
type passiveReaders struct {
	after time.Duration // when a message counts as read

	mu  sync.Mutex
	all map[parley.Incarnation]passiveReader
}

// passiveReader is what a proxy has taken for one user.
type passiveReader struct {
	next  parley.MessageID // counts as read next, with all before it
	since time.Time        // when next was chosen
	last  parley.MessageID // the last message
	newer int              // number of messages since next was chosen
}

const (
	maxPassiveReaders = 1 << 16
	maxUnproven       = 1 << 15 // each has a frame of 1 KiB
)

// taken records that a proxy has taken a message, and all before it. It returns the last message that
// counts as read, or 0.
func (l *passiveReaders) taken(user parley.Incarnation, id parley.MessageID) (read parley.MessageID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e, known := l.all[user]
	if id > e.last {
		e.last = id
		e.newer++
	}
	if !known || id >= e.next && (time.Since(e.since) >= l.after || e.newer >= maxUnproven) {
		read = e.next
		e = passiveReader{next: e.last, since: time.Now(), last: e.last}
	}
	for other := range l.all { // any one: its messages are repeated for longer
		if known || len(l.all) < maxPassiveReaders {
			break
		}
		delete(l.all, other)
	}
	l.all[user] = e
	return read
}
