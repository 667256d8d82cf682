package files

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// world is a cluster of real replicators and real state machines. The test stands in for Raft: it decides
// what is in the log, and how much of it each server has applied.
type world struct {
	t       *testing.T
	dir     string
	now     time.Time
	log     []*raft.Log
	head    *fsm.FSM // has the whole log
	servers []*server
	lost    map[parley.FileID]bool // in a recovery
	trace   []string
}

// server is a data directory, and the process that uses it.
type server struct {
	raft.Server
	dir   string
	state *fsm.FSM
	clock time.Duration // its clock's skew
	space int64
	away  bool // calls do not reach it
	gone  bool // its disk is lost

	mu         sync.Mutex
	replicator *Replicator      // nil: it does not run
	dieIn      int              // the process is killed before this flush; 0: never
	flushed    map[string]int64 // bytes, by the ID of the file
	names      []string         // in the directory, at its last flush
}

// inWorld runs f with the voters n0, n1 and so on. ann and bob are members of #ops, and eve is not.
func inWorld(t *testing.T, voters int, f func(*world)) {
	dir, err := os.MkdirTemp("/dev/shm", "parley-files-")
	if err != nil {
		dir = t.TempDir()
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, dir: dir, now: time.Now(), lost: make(map[parley.FileID]bool)}
		defer synctest.Wait()
		w.head = w.stateAt(0)
		var first []raft.Server
		for i := range voters {
			first = append(first, w.newServer(fmt.Sprint("n", i)).Server)
		}
		w.configure(first)
		w.do(parley.CreateUser{Name: "ann"}, parley.CreateUser{Name: "bob"}, parley.CreateUser{Name: "eve"},
			parley.CreateRoom{Name: "#ops", By: "ann"}, parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
		w.catchUp(w.servers...)
		f(w)
	})
}

func (w *world) note(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf(format, args...))
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\n=> %s", strings.Join(w.trace, "\n"), fmt.Sprintf(format, args...))
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.fail("%v", err)
	}
}

func (w *world) stateAt(index uint64) *fsm.FSM {
	state, err := fsm.NewInMemory(fsm.Config{})
	w.must(err)
	state.ApplyBatch(w.log[:index])
	return state
}

// newServer starts a node with an empty directory. It is not in the cluster yet.
func (w *world) newServer(name string) *server {
	id := fmt.Sprint("s", len(w.servers))
	s := &server{
		Server: raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(name)},
		dir:    filepath.Join(w.dir, id), space: 1 << 40, flushed: make(map[string]int64),
	}
	w.servers = append(w.servers, s)
	w.start(s, 0)
	return s
}

// start starts a process, whose checkpoint is at an index.
func (w *world) start(s *server, index uint64) {
	w.note("%s starts as %s at index %d", s.ID, s.Address, index)
	s.state, s.dieIn = w.stateAt(index), 0
	k, err := Open(Config{
		Dir: s.dir, Server: s.ID, State: s.state, Call: w.call, Sync: s.sync,
		Timeout: func() time.Duration { return time.Second },
		Now:     func() time.Time { return w.now.Add(s.clock) }, Space: func() int64 { return s.space },
		Fatal: func(error) {}, Logger: slog.New(slog.DiscardHandler),
	})
	w.must(err)
	s.replicator = k
}

func (s *server) process() *Replicator {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replicator
}

func (w *world) call(_ context.Context, node string, head []byte, body *io.SectionReader) ([]byte, error) {
	for _, s := range w.servers {
		if k := s.process(); string(s.Address) == node && k != nil && !s.away {
			return k.Handle(head, body), nil
		}
	}
	return nil, errors.New("no connection")
}

// sync records what a power loss will leave.
func (s *server) sync(f *os.File) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dieIn == 1 {
		s.replicator = nil
		return errors.New("killed")
	}
	s.dieIn--
	info, err := f.Stat()
	if f.Name() == s.dir {
		s.names, err = f.Readdirnames(0)
	} else if id, _, ok := strings.Cut(filepath.Base(f.Name()), "."); ok && err == nil {
		s.flushed[id] = info.Size()
	}
	return err
}

// durable reports whether a file would survive a power loss. For a lost disk, it uses the disk's last state.
func (s *server) durable(f parley.File) bool {
	path := newStore(s.dir).pathOf(f)
	info, err := os.Stat(path)
	return err == nil && s.flushed[f.ID.String()] == info.Size() && slices.Contains(s.names, filepath.Base(path))
}

func (w *world) list(s *server) []os.DirEntry {
	entries, err := os.ReadDir(s.dir)
	w.must(err)
	return entries
}

func (w *world) losePower(s *server) {
	w.note("%s loses power", s.ID)
	s.replicator = nil
	for _, e := range w.list(s) {
		id, _, _ := strings.Cut(e.Name(), ".")
		if slices.Contains(s.names, e.Name()) {
			w.must(os.Truncate(filepath.Join(s.dir, e.Name()), s.flushed[id]))
		} else {
			w.must(os.Remove(filepath.Join(s.dir, e.Name())))
		}
	}
}

func (w *world) loseDisk(s *server) {
	w.note("%s loses its disk", s.ID)
	s.replicator, s.gone = nil, true
}

// without runs f while some servers cannot be reached.
func (w *world) without(away []*server, f func()) {
	for _, s := range away {
		s.away = true
	}
	f()
	synctest.Wait()
	for _, s := range away {
		s.away = false
	}
}

func (w *world) append(kind raft.LogType, data []byte) any {
	w.log = append(w.log, &raft.Log{Index: uint64(len(w.log) + 1), Term: 1, Type: kind, Data: data})
	return w.head.Apply(w.log[len(w.log)-1])
}

func (w *world) configure(servers []raft.Server) {
	w.note("index %d: the servers are %v", len(w.log)+1, servers)
	w.append(raft.LogConfiguration, raft.EncodeConfiguration(raft.Configuration{Servers: servers}))
	w.check()
}

// do appends an entry with commands.
func (w *world) do(commands ...parley.Command) {
	var b fsm.Batch
	for _, c := range commands {
		r := parley.Request{Command: c}
		if _, ok := c.(parley.SetPolicy); ok {
			r.As = &parley.Actor{Root: true}
		}
		b.Add(r)
	}
	w.append(raft.LogCommand, b.Encode(w.now))
}

func (w *world) pass(d time.Duration) {
	w.note("index %d: %v have passed", len(w.log)+1, d)
	w.now = w.now.Add(d)
	w.do()
}

func (w *world) catchUp(servers ...*server) {
	for _, s := range servers {
		s.state.ApplyBatch(w.log[s.state.Applied():])
	}
}

func (w *world) reconcile(servers ...*server) {
	for _, s := range servers {
		w.note("%s tends its files at index %d", s.ID, s.state.Applied())
		w.without(nil, func() { s.replicator.Reconcile(w.t.Context()) })
	}
	w.check()
}

// content returns the bytes of a file with a size.
func content(size int) []byte { return bytes.Repeat([]byte("0123456789abc"), size/13+1)[:size] }

// try makes an upload, which does not reach some servers.
func (w *world) try(at *server, u parley.Upload, away ...*server) (f parley.File, err error) {
	w.without(away, func() { f, err = at.replicator.Upload(w.t.Context(), u) })
	w.note("upload at %s: %v, %v", at.ID, f.ID, err)
	return f, err
}

func ofAnn(size int) parley.Upload {
	return parley.Upload{By: "ann", Body: bytes.NewReader(content(size))}
}

func (w *world) upload(at *server, away ...*server) parley.File {
	f, _ := w.try(at, ofAnn(100), away...)
	return f
}

// ask has a current or former leader check that a majority has a file. commit appends the message to the log.
func (w *world) ask(leader *server, f parley.File, away ...*server) (commit func() parley.MessageID) {
	var counted *fsm.ReplicatedFile
	w.without(away, func() { counted, _ = leader.replicator.Count(w.t.Context(), f.ID) })
	w.note("%s asks for %v: %v", leader.ID, f.ID, counted != nil)
	return func() parley.MessageID {
		var b fsm.Batch
		send := parley.Send{From: "ann", To: "#ops", Attributes: parley.MakeAttributes(map[string]string{parley.AttrFile: f.ID.String()})}
		r, answered := b.AddWithFile(parley.Request{Command: send}, counted)
		if !answered {
			r = w.append(raft.LogCommand, b.Encode(w.now)).(fsm.Results).At(0)
		}
		w.note("index %d: a message with %v: %v", len(w.log), f.ID, r.Code)
		if r.Code == parley.CodeOK && !w.most(func(s *server) bool { return s.durable(f) }) {
			w.fail("the message is acknowledged, but no majority has the file")
		}
		return r.Message
	}
}

func (w *world) redact(id parley.MessageID) {
	w.note("index %d: the message of index %d is deleted", len(w.log)+1, id.Index())
	w.do(parley.Send{From: "ann", To: "#ops", Attributes: parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindRedaction, parley.AttrRe: id.String()})})
}

// join adds a learner.
func (w *world) join(s *server) *server {
	servers, _ := w.head.Servers()
	w.configure(append(servers, raft.Server{Suffrage: raft.Nonvoter, ID: s.ID, Address: s.Address}))
	return s
}

// change has a leader check a server's promotion or removal. commit applies the change as Raft would.
func (w *world) change(leader, s *server, votes bool, away ...*server) (commit func() error) {
	var prevIndex uint64
	var err error
	w.without(away, func() { prevIndex, err = leader.replicator.CheckVoters(w.t.Context(), s.ID, votes) })
	w.note("%s checks whether %s can have a vote (%v): %v", leader.ID, s.ID, votes, err)
	return func() error {
		servers, index := w.head.Servers()
		i := slices.IndexFunc(servers, func(o raft.Server) bool { return o.ID == s.ID })
		if err != nil || i < 0 || prevIndex != 0 && prevIndex != index {
			return errors.Join(err, errors.New("not changed"))
		}
		servers[i] = s.Server
		if !votes {
			servers = slices.Delete(servers, i, i+1)
		}
		if !w.mostOf(servers, runs) {
			return errors.New("no majority")
		}
		w.configure(servers)
		return nil
	}
}

// recover begins a new cluster with the data of a server.
func (w *world) recover(from *server) *server {
	for _, s := range w.servers {
		w.loseDisk(s)
	}
	w.log, w.head = w.log[:from.state.Applied()], w.stateAt(from.state.Applied())
	s := w.newServer(string(from.Address))
	_, err := Link(s.dir, w.head.Files(), from.dir)
	w.must(err)
	s.flushed = from.flushed
	w.start(s, w.head.Applied())
	for _, f := range w.head.Files() {
		w.lost[f.ID] = !s.durable(f) && !from.durable(f)
	}
	w.configure([]raft.Server{s.Server})
	w.catchUp(s)
	return s
}

func runs(s *server) bool { return s.replicator != nil }

// among returns the servers of a configuration.
func (w *world) among(servers []raft.Server) []*server {
	return slices.DeleteFunc(slices.Clone(w.servers), func(s *server) bool {
		return !slices.ContainsFunc(servers, func(o raft.Server) bool { return o.ID == s.ID })
	})
}

// most reports whether a condition holds for a majority of the voters.
func (w *world) most(is func(*server) bool) bool {
	servers, _ := w.head.Servers()
	return w.mostOf(servers, is)
}

func (w *world) mostOf(servers []raft.Server, is func(*server) bool) bool {
	voters := votersOf(servers)
	return 2*len(slices.DeleteFunc(w.among(voters), is)) < len(voters)
}

// check checks safety: every referenced file survives the loss of any minority of the disks.
func (w *world) check() {
	for _, f := range w.head.Files() {
		if !w.lost[f.ID] && w.most(func(s *server) bool { return !s.gone && !s.durable(f) }) {
			w.fail("%v can be lost with a minority of the disks", f.ID)
		}
	}
}

// rest checks convergence: once all is quiet, every server has exactly the referenced files.
func (w *world) rest() {
	servers, _ := w.head.Servers()
	left := slices.DeleteFunc(w.among(servers), func(s *server) bool { return s.gone })
	w.pass(24 * time.Hour)
	for _, s := range left {
		s.dieIn = 0
		if !runs(s) {
			w.start(s, 0)
		}
	}
	time.Sleep(2 * abandonAfter)
	w.catchUp(left...)
	w.reconcile(left...)
	referenced := slices.DeleteFunc(w.head.Files(), func(f parley.File) bool { return w.lost[f.ID] })
	for _, s := range left {
		for _, f := range referenced {
			if b, _ := os.ReadFile(newStore(s.dir).pathOf(f)); !s.durable(f) || sha256.Sum256(b[:f.Size]) != f.Hash {
				w.fail("%s lacks %v in the end", s.ID, f.ID)
			}
		}
		if n := len(w.list(s)); n != len(referenced) || s.replicator.Health().Lacking.Files > 0 {
			w.fail("%s has %d files in the end, and messages name %d: %+v", s.ID, n, len(referenced), s.replicator.Health())
		}
	}
}
