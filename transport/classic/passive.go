package classic

import (
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/evict"
)

// passiveReaders limits redelivery to clients behind a proxy that only connect and read. They never send
// the command that would prove that they have read their mail, so their mailboxes would fill up.
//
// It tracks for each user which messages a proxy has received. Such a message counts as read after some
// time, or once maxUnproven newer ones have followed it, because no proxy buffers that many.
type passiveReaders struct {
	after time.Duration // how long after a proxy received it a message counts as read

	mu  sync.Mutex
	all map[parley.Incarnation]passiveReader
}

// passiveReader tracks the messages that a proxy has received for one user.
type passiveReader struct {
	next  parley.MessageID // the candidate: it and all before it are the next to count as read
	since time.Time        // when next was chosen
	last  parley.MessageID // the newest message received
	newer int              // number of messages since next was chosen
}

const (
	maxPassiveReaders = 1 << 16
	maxUnproven       = 1 << 15 // messages of at least 1 KiB each
)

// taken records that a proxy has received all of a user's messages up to id. It returns the ID up to
// which messages now count as read, or 0 if that has not advanced.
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
	if !known {
		l.all = evict.Random(l.all, maxPassiveReaders) // that only prolongs the evicted user's redelivery
	}
	l.all[user] = e
	return read
}
