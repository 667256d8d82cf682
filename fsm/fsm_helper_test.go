package fsm

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// epoch is when the tests' clocks start.
var epoch = time.Date(2024, 5, 1, 12, 0, 0, 0, time.UTC)

// start opens an FSM that is closed when the test ends. By default, a fatal error fails the test, and so
// does a change that the last checkpoint lacks.
func start(t testing.TB, cfg Config) *FSM {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	expectsFailure := cfg.Fatal != nil
	if !expectsFailure {
		cfg.Fatal = func(err error) { t.Errorf("fatal: %v", err) }
	}
	f, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		wasRunning := f.Err() == nil
		err := f.Close()
		if err != nil && f.Err() == ErrClosed {
			t.Errorf("close: %v", err)
		}
		if err == nil && wasRunning && !expectsFailure {
			checkChangesAreStored(t, f)
		}
	})
	return f
}

// checkChangesAreStored compares the memory of a closed FSM with its checkpoint. They differ if a command
// has changed a field without writing its record. Digests cannot show that, because they cover only records.
func checkChangesAreStored(t testing.TB, f *FSM) {
	t.Helper()
	loaded, err := verify(f.path, f.cfg.Logger)
	if err != nil {
		t.Errorf("a restart would fail: %v", err)
		return
	}
	before, after := storedParts(&f.st.contents), storedParts(loaded)
	all := maps.Clone(before)
	maps.Copy(all, after)
	for part := range all {
		if !reflect.DeepEqual(before[part], after[part]) {
			t.Errorf("a restart would change the %s\nbefore: %+v\nafter:  %+v", part, before[part], after[part])
		}
	}
}

// storedParts returns the parts of the contents that commands must store explicitly, by name.
func storedParts(c *contents) map[string]any {
	parts := map[string]any{
		"ticket key":   c.ticketKey,
		"push key":     c.pushKey,
		"certificates": c.certificates,
		"nodes":        c.nodes,
		"links":        c.links,
		"SSO state":    c.sso,
		"rooms":        c.rooms,
		"profiles":     c.profiles,
		"deliveries":   c.deliveries,
	}
	parts["announcements"] = c.announcements
	parts["index of alerts"] = []any{c.alerts.clock, c.alerts.series, len(c.alerts.paging), len(c.alerts.byRoom)}
	for id, t := range c.alerts.tables {
		// The encoding makes nil and empty lists the same.
		parts["table of alerts "+id.String()] = []any{t.tableHeader, t.reached, len(t.paging), encodeRecord(t.series)}
	}
	for id, m := range c.alerts.messages {
		parts["alerts of the message "+id.String()] = []int{len(m.listed), len(m.shown), m.firing}
	}
	for _, u := range slices.Concat(c.urgent, c.endedUrgent) {
		stored := *u
		stored.Revision = 0 // only in memory
		parts["urgent message "+u.ID.String()] = stored
	}
	return parts
}

// entryOf encodes requests as one log entry.
func entryOf(t testing.TB, index uint64, stamp time.Time, requests ...parley.Request) *raft.Log {
	t.Helper()
	var b Batch
	for _, r := range requests {
		if answer, answered := b.Add(r); answered {
			t.Fatalf("%+v was answered without the log: %+v", r, answer)
		}
	}
	return &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: append([]byte(nil), b.Encode(stamp)...)}
}

// testLog stands in for Raft in tests: it numbers log entries, and applies them to an FSM in order.
type testLog struct {
	t     testing.TB
	f     *FSM
	index uint64
	now   time.Time
}

func newTestLog(t testing.TB, f *FSM) *testLog {
	return &testLog{t: t, f: f, index: f.Applied(), now: epoch}
}

// do applies the requests as one log entry, and returns their results.
func (l *testLog) do(requests ...parley.Request) []parley.Result {
	l.t.Helper()
	l.index++
	r, ok := resultsOf(l.f.Apply(entryOf(l.t, l.index, l.now, requests...)))
	if !ok || len(r) != len(requests) {
		l.t.Fatalf("entry %d: results %v", l.index, r)
	}
	return r
}

// cmd applies one command without a session.
func (l *testLog) cmd(c parley.Command) parley.Result {
	l.t.Helper()
	return l.do(parley.Request{Command: c})[0]
}

func (l *testLog) setLimits(limits Limits) {
	var b Batch
	b.AddSetLimits(limits)
	l.index++
	l.f.Apply(&raft.Log{Index: l.index, Term: 1, Type: raft.LogCommand, Data: b.Encode(l.now)})
}

func (l *testLog) checkpoint() {
	l.t.Helper()
	if err := l.f.Checkpoint(context.Background()); err != nil {
		l.t.Fatal(err)
	}
}

func mustDigest(t testing.TB, f *FSM) string {
	t.Helper()
	index, sum, err := f.Digest()
	if err != nil {
		t.Fatal(err)
	}
	if want := f.Applied(); index != want {
		t.Fatalf("digest at index %d, want %d", index, want)
	}
	return sum
}

// dump describes all users, their unread messages, the nodes and the sessions as text, so that
// tests can compare states.
func dump(t testing.TB, f *FSM) string {
	t.Helper()
	var b strings.Builder
	after := ""
	for {
		r := f.listUsers(parley.Users{After: after})
		if r.Code != parley.CodeOK {
			t.Fatalf("users: %+v", r)
		}
		for _, name := range r.Names {
			dumpUser(t, f, &b, name)
		}
		if !r.More {
			break
		}
		after = r.Names[len(r.Names)-1]
	}
	for _, m := range f.Nodes() {
		fmt.Fprintf(&b, "member %s server=%s client=%s peer=%s\n", m.ID, m.Server, m.Client, m.Peer)
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	var bytes [numClasses]uint64
	for _, s := range f.st.sessions {
		bytes[classOf(s.owner)] += s.cost()
	}
	fmt.Fprintf(&b, "users=%d sessions=%d", f.st.users(), len(f.st.sessions))
	for i := range bytes {
		fmt.Fprintf(&b, " %d/%d", bytes[i], f.st.sessionFloors[i])
		if got := f.st.classes[i].bytes; got != bytes[i] {
			t.Errorf("class %d has sessions of %d bytes, counted as %d", i, bytes[i], got)
		}
	}
	b.WriteByte('\n')
	return b.String()
}

func dumpUser(t testing.TB, f *FSM, b *strings.Builder, name string) {
	var after parley.MessageID
	for first := true; ; first = false {
		r := f.inbox(parley.Inbox{User: name, After: after})
		if r.Code != parley.CodeOK {
			t.Fatalf("inbox of %s: %+v", name, r)
		}
		if first {
			key, _, _ := foldName(name, 0)
			f.mu.RLock()
			read := f.st.directory.get(key).removed
			f.mu.RUnlock()
			fmt.Fprintf(b, "user %s incarnation=%#x read=%d unread=%d\n", name, uint64(r.Incarnation), read, r.Unread)
		}
		for _, m := range r.Messages {
			fmt.Fprintf(b, "  %d %#x %s <%s> %s\n", m.Number, uint64(m.ID), m.Time.Format("15:04:05"), m.From, m.Body)
			after = m.ID
		}
		if !r.More {
			return
		}
	}
}

// session returns the ID of a new session.
func (l *testLog) session() parley.SessionID {
	l.index = max(l.index, 1)
	return parley.NewSessionID(l.index)
}

// sessionID returns a reproducible session ID: it has the number n in place of the random bits.
func sessionID(index uint64, n byte) (id parley.SessionID) {
	binary.BigEndian.PutUint64(id[:], index<<16)
	id[15] = n
	return id
}

// in returns a request for a command in a session.
func in(id parley.SessionID, seq, answered uint64, c parley.Command) parley.Request {
	return parley.Request{Session: id, Seq: seq, Answered: answered, Command: c}
}

// resultsOf returns the results in a response of Apply. ok is false if it has none.
func resultsOf(response any) (all []parley.Result, ok bool) {
	results, ok := response.(Results)
	all = make([]parley.Result, len(results))
	for i := range results {
		all[i] = results.At(i)
	}
	return all, ok
}
