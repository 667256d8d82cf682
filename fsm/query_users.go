package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// manyNames is how many new names make a list slow. Then a checkpoint sorts them.
const manyNames = 10_000

// maxListTime is the maximum time for a page of names. A pattern can need 2 ms for each name, which
// is half an hour for a million users. Nobody waits for that, but other lists would.
const maxListTime = 2 * time.Second

func (f *FSM) listUsers(q parley.Users) parley.Result { return f.list(q, name.User, false) }

// list returns a page of names. The order comes from the checkpoint, which is sorted by folded
// name. Users that were created or deleted since then are sorted here, and merged with the others.
func (f *FSM) list(q parley.Users, parse func(string) (name.Name, error), rooms bool) parley.Result {
	p, err := newPattern(q.Pattern)
	if err != nil {
		return parley.Result{Code: parley.CodeBadPattern, Detail: err.Error()}
	}
	l := listing{pattern: p, limit: q.Limit, rooms: rooms, after: afterDMNames}
	if rooms && l.prefix == "" {
		l.prefix = "#"
	}
	if q.After != "" {
		l.after = q.After // also if it is no name: it can be compared with names
		if n, err := parse(q.After); err == nil {
			l.after = n.Key
		}
	}
	var changes [][]nameChange // append-only, so they can be read without the lock
	return f.query(func(st *state) {
		for _, d := range [...]*delta{st.older, st.active} {
			if !d.stored {
				changes = append(changes, d.names)
			}
		}
	}, func(tx *bbolt.Tx) (parley.Result, error) {
		if l.sortChanges(changes...); len(l.changes) > manyNames {
			f.requestCheckpoint()
		}
		return l.read(tx.Bucket(bucketMailboxes.name).Cursor())
	})
}

// listing is one page of names.
type listing struct {
	pattern
	after string
	limit int // 0: no limit
	rooms bool

	changes []nameChange // since the checkpoint, sorted

	names []string
	size  int
	more  bool
}

// sortChanges keeps the last change of each name that can be on the page.
func (l *listing) sortChanges(changes ...[]nameChange) {
	type numbered struct {
		nameChange
		n int
	}
	var all []numbered
	for _, names := range changes {
		for _, c := range names {
			if c.name > l.after && strings.HasPrefix(c.name, l.prefix) {
				all = append(all, numbered{c, len(all)})
			}
		}
	}
	slices.SortFunc(all, func(a, b numbered) int {
		return cmp.Or(strings.Compare(a.name, b.name), cmp.Compare(b.n, a.n))
	})
	for i, c := range all {
		if i == 0 || c.name != all[i-1].name {
			l.changes = append(l.changes, c.nameChange)
		}
	}
}

// read merges the names in the checkpoint with the changes.
func (l *listing) read(stored *bbolt.Cursor) (parley.Result, error) {
	prefix := []byte(l.prefix)
	k, v := stored.Seek([]byte(max(l.prefix, l.after)))
	if string(k) == l.after && k != nil {
		k, v = stored.Next()
	}
	began := time.Now()
	for n := 1; !l.more; n++ {
		if n%64 == 0 && time.Since(began) > maxListTime {
			if len(l.names) == 0 {
				return parley.Result{Code: parley.CodeBadPattern, Reason: parley.ReasonPatternTooSlow, Detail: fmt.Sprintf(
					"no name found within %v: use a simpler pattern, or one that begins with ^ and letters", maxListTime)}, nil
			}
			l.more = true
			break
		}
		if !bytes.HasPrefix(k, prefix) {
			k = nil
		}
		if len(l.changes) > 0 && (k == nil || l.changes[0].name <= string(k)) {
			c := l.changes[0]
			l.changes = l.changes[1:]
			if c.name == string(k) {
				k, v = stored.Next()
			}
			if !c.deleted {
				l.add([]byte(c.displayName))
			}
			continue
		}
		if k == nil {
			break
		}
		payload, err := bucketMailboxes.open(k, v)
		if err != nil {
			return parley.Result{}, err
		}
		_, displayName, ok := readMailbox(string(k), payload)
		if !ok {
			return parley.Result{}, bucketMailboxes.malformed(k)
		}
		l.add(displayName)
		k, v = stored.Next()
	}
	return parley.Result{Names: l.names, More: l.more}, nil
}

// add adds a name to the page if it matches. If the page is full, there are more names.
func (l *listing) add(displayName []byte) {
	switch {
	case isRoom(string(displayName)) != l.rooms, !l.match(displayName):
	case (l.limit > 0 && len(l.names) == l.limit) || l.size+len(displayName) > pageBytes-4*len(l.names):
		l.more = true
	default:
		l.names = append(l.names, string(displayName))
		l.size += len(displayName)
	}
}
