package fsm

import (
	"cmp"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// Limits on one page of messages or names, so that every result fits into a protocol frame.
const (
	pageMessages = 256
	pageBytes    = 64 << 10
)

// begin opens a read transaction on the checkpoint. Under the same read lock, it calls collect to
// copy what the caller needs from memory, so that both views are consistent. collect may retain
// the older delta, which is immutable.
func (f *FSM) begin(collect func(*state)) (tx *bbolt.Tx, err error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if err := f.usable(); err != nil {
		return nil, err
	}
	err = disk.CatchPanic(func() error {
		tx, err = f.st.db.Begin(false)
		return err
	})
	if err == nil {
		collect(f.st)
	}
	return tx, err
}

// query runs a query in two phases: collect copies from memory under the lock, and then read
// reads the checkpoint without it. A storage error is fatal to the FSM.
func (f *FSM) query(collect func(*state), read func(*bbolt.Tx) (parley.Result, error)) (r parley.Result) {
	err := f.view(collect, func(tx *bbolt.Tx) (err error) {
		r, err = read(tx)
		return err
	})
	if err != nil {
		return parley.Result{Code: parley.CodeShuttingDown, Detail: err.Error()}
	}
	return r
}

// view is query for a caller that needs no parley.Result.
func (f *FSM) view(collect func(*state), read func(*bbolt.Tx) error) error {
	tx, err := f.begin(collect)
	if err == nil {
		err = disk.CatchPanic(func() error {
			defer tx.Rollback()
			return read(tx)
		})
	}
	if err != nil {
		f.fail(err) // no effect if the FSM has failed before
	}
	return err
}

// Get answers a query from the local state. The caller must have authorized it.
func (f *FSM) Get(q parley.Query) (parley.Result, error) {
	var r parley.Result
	about := "" // the user or room to name in a "no such user" error
	switch q := q.(type) {
	case parley.OpenSession:
		r.Session = parley.NewSessionID(f.Applied())
	case parley.GetPolicy:
		policy := f.Policy()
		r.Policy, r.MaxBody = &policy, f.Limits().BodyBytes
		if s := f.SSOSettings(); s.On() {
			r.SSOLogin = s.Provider.Name
		}
	case parley.Users:
		r = f.listUsers(q)
	case parley.Rooms:
		r = f.listRooms(q)
	case parley.Invites:
		r = f.listInvites(q)
	case parley.Accounts:
		r = f.listAccounts(q)
	case parley.Tokens:
		r, about = f.listTokens(q), cmp.Or(q.Room, q.User)
	case parley.ShowRoom:
		r, about = f.showRoom(q), q.Name
	case parley.Inbox:
		r, about = f.inbox(q), q.User
	case parley.Conversations:
		r, about = f.conversations(q), q.User
	case parley.History:
		r, about = f.history(q), q.Of
	case parley.GetProfile:
		r, about = f.getProfile(q), q.User
	case parley.Search:
		r, about = f.search(q, searchTime), q.In
	case parley.GetReport:
		r = f.getReport(q)
	case parley.PreviewReport:
		r, about = f.previewReport(q), q.Conversation
	case parley.ListUrgent:
		r, about = f.listUrgent(q), q.User
	case parley.ListAlerts:
		r, about = f.listAlerts(q), q.Room
	case parley.MaySend:
		r, about = f.MaySend(q), q.To
	default:
		return r, parley.Errorf(parley.CodeUnsupported, "query %T", q)
	}
	if !r.Code.IsAnswer() {
		return parley.Result{}, r.Err()
	}
	if r.Code == parley.CodeNoSuchUser && r.Detail == "" {
		r = parley.Refusal(NoSuchUser(about))
	}
	return r, nil
}

// SharingKey returns a query without its asker, if the asker is a member of the room and all members currently get
// the same answer. Otherwise it returns nil. It covers the expensive queries that a [parley.EventUrgent] causes in
// every client that shows the room.
func (f *FSM) SharingKey(q parley.Query) parley.Query {
	switch q := q.(type) {
	case parley.ListAlerts:
		if f.hasMember(q.Room, q.By) {
			q.By = ""
			return q
		}
	case parley.GetReport:
		// The report of a message that has ended takes its text from the asker's history.
		state := f.UrgentOutcome(q.ID).State
		hasEnded := state != "" && state != parley.UrgentOpen
		if q.ID != 0 && q.SentWith == 0 && !hasEnded && f.hasMember(q.Conversation, q.By) {
			q.By = ""
			return q
		}
	}
	return nil
}

// hasMember reports whether a user is a member of a room. The names need not be valid or case-folded.
func (f *FSM) hasMember(room, user string) bool {
	key, _, refusal := f.Audience(room, user)
	return refusal.Code == parley.CodeOK && isRoom(key)
}
