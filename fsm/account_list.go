package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/fsm/internal/match"
	"github.com/parley-chat/parley/internal/name"
)

// manyNames is the number of names changed since the last checkpoint above which sorting them
// makes listings slow. A listing then requests a checkpoint, which stores them sorted.
const manyNames = 10_000

// maxListTime is the time budget for one page of names. A pathological pattern can take 2 ms per
// name, or half an hour for a million users, and would hold up other listings.
const maxListTime = 2 * time.Second

func (f *FSM) listUsers(q parley.Users) parley.Result { return f.list(q, name.User, false) }

// list returns one page of the names of users or rooms, sorted by folded name. It merges the
// checkpoint, which is already sorted, with the names created or deleted since.
func (f *FSM) list(q parley.Users, parse func(string) (name.Name, error), rooms bool) parley.Result {
	p, err := match.Compile(q.Pattern)
	if err != nil {
		return parley.Result{Code: parley.CodeBadPattern, Detail: err.Error()}
	}
	l := listing{pattern: p, prefix: p.KeyPrefix(), limit: q.Limit, rooms: rooms, after: afterDMNames}
	if rooms && l.prefix == "" {
		l.prefix = "#"
	}
	if q.After != "" {
		l.after = q.After // even an invalid name works as a cursor, because it is only compared
		if n, err := parse(q.After); err == nil {
			l.after = n.Key
		}
	}
	var changes [][]nameChange // these slices are append-only, so they can be read without the lock
	return f.query(func(st *state) {
		for _, d := range [...]*delta{st.older, st.active} {
			if !d.stored {
				changes = append(changes, d.names)
			}
		}
	}, func(tx *bbolt.Tx) (parley.Result, error) {
		l.sortChanges(changes...)
		if len(l.changes) > manyNames {
			f.requestCheckpoint()
		}
		return l.read(checkpoint.Mailboxes.Cursor(tx))
	})
}

// listing builds one page of the names of users or rooms.
type listing struct {
	pattern match.Pattern
	prefix  string // only folded names with this prefix can match
	after   string // the page begins after this folded name
	limit   int    // maximum number of names; 0 means no limit
	rooms   bool   // list rooms instead of users

	changes []nameChange // names created or deleted since the checkpoint, sorted

	names []string // the display names on the page so far
	size  int      // total bytes of the names on the page
	more  bool     // the page is complete, and further names may match
}

// sortChanges sets l.changes to the latest change of each name in the page's range, sorted by name.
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

// read fills the page by merging the names in the checkpoint with those changed since.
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
		payload, err := checkpoint.Mailboxes.Open(k, v)
		if err != nil {
			return parley.Result{}, err
		}
		_, displayName, ok := readMailbox(string(k), payload)
		if !ok {
			return parley.Result{}, checkpoint.Mailboxes.Malformed(k)
		}
		l.add(displayName)
		k, v = stored.Next()
	}
	return parley.Result{Names: l.names, More: l.more}, nil
}

// add appends a name to the page if it matches the pattern. If the page is full, it sets l.more
// instead.
func (l *listing) add(displayName []byte) {
	switch {
	case isRoom(string(displayName)) != l.rooms, !l.pattern.Match(displayName):
	case (l.limit > 0 && len(l.names) == l.limit) || l.size+len(displayName) > pageBytes-4*len(l.names):
		l.more = true
	default:
		l.names = append(l.names, string(displayName))
		l.size += len(displayName)
	}
}

func (f *FSM) listAccounts(q parley.Accounts) parley.Result {
	r := f.listUsers(parley.Users{Pattern: q.Pattern, After: q.After, Limit: pageAccounts})
	now := f.cfg.Now()
	for _, name := range r.Names {
		a, err := f.Account(name)
		if err != nil {
			return parley.Refusal(err)
		}
		status := parley.AccountStatus{
			Name:          cmp.Or(a.Name, name), // a user that was just deleted stays, because it may be the cursor
			Administrator: a.Administrator,
			Disabled:      a.Disabled,
			HasPassword:   a.HasPassword(),
			Tokens:        len(a.Tokens),
			SSOLinked:     a.SSOLinked,
			SSOAddress:    a.SSOAddress,
		}
		if a.Reset.Expires.After(now) {
			status.ResetExpires = a.Reset.Expires
		}
		f.mu.RLock()
		status.Devices, status.HasWorkingDevice = f.st.profiles.devices[a.Key], f.st.hasWorkingDevice(a.Key)
		f.mu.RUnlock()
		r.Accounts = append(r.Accounts, status)
	}
	r.Names = nil
	return r
}
