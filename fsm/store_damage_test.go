package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/test/lab/pages"
)

// sampleCheckpoint builds a checkpoint file of several pages, and returns its bytes and the digest
// of its state.
func sampleCheckpoint(t testing.TB) (file []byte, digest string) {
	t.Helper()
	f := start(t, Config{CheckpointEvery: time.Hour})
	l := newTestLog(t, f)
	sent := make(map[string][]parley.MessageID)
	for _, name := range []string{"ann", "bob", "cy"} {
		l.cmd(parley.CreateUser{Name: name})
		for range 60 {
			sent[name] = append(sent[name], l.cmd(parley.Send{From: "ann", To: name, Body: strings.Repeat("text ", 20)}).Message)
		}
	}
	for _, name := range []string{"dan", "eve"} {
		l.cmd(parley.StoreUser{Name: name, Verifier: strings.Repeat("v", 97)})
	}
	addInvite := parley.AddInvite{Hash: parley.Hash{1}}
	l.do(parley.Request{As: &parley.Actor{Root: true}, Command: addInvite})
	l.cmd(parley.Send{From: "ann", To: "bob", Body: strings.Repeat("large ", 3000)}) // needs bbolt's overflow pages
	s := l.session()
	l.do(in(s, 1, 0, parley.Ack{User: "bob", UpTo: sent["bob"][6]}))
	l.checkpoint()
	l.cmd(parley.Ack{User: "cy", UpTo: sent["cy"][2]})
	digest = mustDigest(t, f)
	file, err := pages.Read(f.path)
	if err != nil {
		t.Fatal(err)
	}
	return file, digest
}

// openFile opens an FSM on a checkpoint file with the given contents.
func openFile(t *testing.T, file []byte) (*FSM, error) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, checkpointName), file, 0o600); err != nil {
		t.Fatal(err)
	}
	return Open(Config{Dir: dir})
}

// TestDamagedFile flips bits all over a checkpoint file. Each flip must either be detected by Open,
// or leave the state unchanged.
func TestDamagedFile(t *testing.T) {
	t.Parallel()
	file, digest := sampleCheckpoint(t)
	used := len(file)
	rng := rand.New(rand.NewPCG(1, 1))
	noticed := 0
	const tries = 600
	for i := range tries {
		at := rng.IntN(used)
		if i < 100 {
			at = rng.IntN(96) + used/4096*i/100*4096 // aim at page headers and the first elements of pages
		}
		bit := byte(1) << rng.IntN(8)
		file[at] ^= bit
		f, err := openFile(t, file)
		file[at] ^= bit
		if err != nil {
			// The error must come from our own verification, because bbolt would panic.
			if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "verify") {
				t.Fatalf("byte %d: %v", at, err)
			}
			noticed++
			continue
		}
		if _, sum, err := f.Digest(); err != nil || sum != digest {
			t.Errorf("byte %d: digest %s, want %s, %v", at, sum, digest, err)
		}
		f.Close()
	}
	if noticed < tries/3 { // the other flips hit free pages or padding
		t.Errorf("only %d of %d noticed", noticed, tries)
	}
	t.Logf("%d of %d noticed", noticed, tries)
}

// TestWrongPageNumber corrupts the page numbers in a checkpoint, so that they can point to stale
// pages with old passwords. Each one must either be detected by Open, or leave the state unchanged.
// The case with few users covers small buckets, which bbolt stores inline in the list of buckets.
func TestWrongPageNumber(t *testing.T) {
	t.Parallel()
	for _, users := range []int{7, 150} {
		file, digest := checkpointWithStalePages(t, users)
		tried, accepted := 0, 0
		pages.EachWrong(file, func() {
			tried++
			_, err := verifyPages(bytes.NewReader(file), int64(len(file)))
			if errors.Is(err, ErrDamaged) {
				return
			}
			accepted++
			f, err := openFile(t, file)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, sum, err := f.Digest(); err != nil || sum != digest {
				t.Errorf("%d users: a wrong page number is accepted, and the state differs: %v", users, err)
			}
		})
		t.Logf("%d users: %d page numbers were tried, %d accepted", users, tried, accepted)
	}
}

// checkpointWithStalePages builds a checkpoint file whose free pages still hold users' old
// passwords. It returns the file's bytes and the digest of its state.
func checkpointWithStalePages(t *testing.T, users int) (file []byte, digest string) {
	f := start(t, Config{CheckpointEvery: time.Hour})
	l := newTestLog(t, f)
	name := func(i int) string { return fmt.Sprintf("user%03d", i) }
	verifier := func(round int) string { return strings.Repeat(string(rune('a'+round)), 97) }
	var b Batch
	var conf raft.Configuration
	for i := range 5 {
		id, server := fmt.Sprint("n", i), strings.Repeat("s", 36)
		b.AddSetNode(parley.Node{ID: id, Server: server, Client: strings.Repeat("c", 50), Peer: strings.Repeat("p", 50)})
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID(server), Address: raft.ServerAddress(id)})
	}
	f.Apply(&raft.Log{Index: 1, Term: 1, Data: b.Encode(epoch)})
	f.StoreConfiguration(2, conf)
	l.index = 2
	for i := range users {
		l.cmd(parley.StoreUser{Name: name(i), Verifier: verifier(0)})
		for range 2 {
			l.do(in(l.session(), 1, 0, parley.Send{To: name(i), Body: "hello"}))
		}
	}
	l.checkpoint()
	for round := range 8 {
		for i := round % 5; i < users; i += 37 {
			was, _ := f.Account(name(i))
			change := parley.StorePassword{User: name(i), Was: was.Changed, Verifier: verifier(round + 1)}
			r := l.do(parley.Request{As: &parley.Actor{Root: true}, Command: change})
			if r[0].Code != parley.CodeOK {
				t.Fatal(r)
			}
		}
		l.checkpoint()
	}
	l.cmd(parley.CreateUser{Name: "eve"}) // without a login, so only one bucket changes
	digest = mustDigest(t, f)
	file, err := pages.Read(f.path)
	if err != nil {
		t.Fatal(err)
	}
	return file, digest
}

func TestShortFile(t *testing.T) {
	file, _ := sampleCheckpoint(t)
	for _, n := range []int{0, 1, 100, 4096, 8192, 8193, 20_000, 40_000} {
		if f, err := openFile(t, file[:n]); !errors.Is(err, ErrDamaged) {
			t.Errorf("cut to %d: %v", n, err)
			if err == nil {
				f.Close()
			}
		}
	}
}

// TestMissingRecords checks that Open detects a missing record, even if bbolt's own structure is
// intact.
func TestMissingRecords(t *testing.T) {
	file, _ := sampleCheckpoint(t)
	for _, b := range checkpoint.Buckets {
		for _, which := range []string{"first", "last"} {
			dir := t.TempDir()
			path := filepath.Join(dir, checkpointName)
			if err := os.WriteFile(path, file, 0o600); err != nil {
				t.Fatal(err)
			}
			if removeRecord(t, path, b, which == "last") {
				if _, err := Open(Config{Dir: dir}); !errors.Is(err, ErrDamaged) {
					t.Errorf("%s record of %s removed: %v", which, b, err)
				}
			}
		}
	}
}

func removeRecord(t *testing.T, path string, b *checkpoint.Bucket, last bool) bool {
	t.Helper()
	db, err := checkpoint.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx, err := db.Begin(true)
	if err != nil {
		t.Fatal(err)
	}
	c := b.Cursor(tx)
	k, _ := c.First()
	if last {
		k, _ = c.Last()
	}
	if k == nil {
		tx.Rollback()
		return false
	}
	// The new stamp still includes the checksum of the deleted record.
	if err := errors.Join(c.Delete(), checkpoint.NewWriter(tx).Finish(), tx.Commit()); err != nil {
		t.Fatal(err)
	}
	return true
}

// startFallible opens an FSM that is expected to fail, and returns a channel for its fatal error.
func startFallible(t *testing.T, cfg Config) (*FSM, <-chan error) {
	fatal := make(chan error, 10)
	cfg.Fatal = func(err error) { fatal <- err }
	return start(t, cfg), fatal
}

// checkFailStop checks that an FSM has failed with the wanted error, and refuses all further work.
func checkFailStop(t *testing.T, f *FSM, fatal <-chan error, want error) {
	t.Helper()
	eventually(t, "fatal error", func() bool { return f.Err() != nil })
	if err := <-fatal; !errors.Is(err, want) || !errors.Is(f.Err(), want) {
		t.Fatalf("fatal: %v, Err %v, want %v", err, f.Err(), want)
	}
	at := f.Applied()
	if err, ok := f.Apply(entryOf(t, at+1, epoch)).(error); !ok || !errors.Is(err, want) {
		t.Errorf("apply after a failure: %v", err)
	}
	if r := f.inbox(parley.Inbox{User: "bob"}); r.Code.IsAnswer() {
		t.Errorf("inbox after a failure: %+v", r)
	}
	if r := f.listUsers(parley.Users{}); r.Code.IsAnswer() {
		t.Errorf("users after a failure: %+v", r)
	}
	if _, err := f.Snapshot(); !errors.Is(err, want) {
		t.Errorf("snapshot after a failure: %v", err)
	}
	if err := f.Checkpoint(t.Context()); f.stored.get() < at && !errors.Is(err, want) {
		t.Errorf("checkpoint after a failure: %v", err)
	}
	if err := f.WaitApplied(t.Context(), at+1); !errors.Is(err, want) {
		t.Errorf("wait after a failure: %v", err)
	}
	if got := f.Applied(); got != at {
		t.Errorf("applied %d after a failure, was %d", got, at)
	}
	select {
	case err := <-fatal:
		t.Errorf("fatal once more: %v", err)
	default:
	}
}

// TestDamageWhileRunning checks that corruption which happens after Open is detected when the data
// is read.
func TestDamageWhileRunning(t *testing.T) {
	t.Parallel()
	for what, touch := range map[string]func(*FSM, *testLog) parley.Code{
		"a reader": func(f *FSM, _ *testLog) parley.Code { return f.inbox(parley.Inbox{User: "bob"}).Code },
		"a list":   func(f *FSM, _ *testLog) parley.Code { return f.listUsers(parley.Users{}).Code },
		"apply": func(f *FSM, l *testLog) parley.Code {
			ack := parley.Request{Command: parley.Ack{User: "bob", UpTo: parley.MessageID(position(2, 0))}}
			if _, ok := f.Apply(entryOf(l.t, l.index+1, epoch, ack)).(error); ok {
				return parley.CodeShuttingDown
			}
			return parley.CodeOK
		},
	} {
		t.Run(what, func(t *testing.T) {
			f, fatal := startFallible(t, Config{})
			l := newTestLog(t, f)
			l.cmd(parley.CreateUser{Name: "Bob"})
			l.cmd(parley.Send{To: "bob", Body: "text"})
			l.cmd(parley.Send{To: "bob", Body: "text"})
			l.checkpoint()
			l.cmd(parley.CreateUser{Name: "eve"}) // two more checkpoints push Bob's messages out of memory
			l.checkpoint()
			l.cmd(parley.CreateUser{Name: "fay"})
			l.checkpoint()
			corruptOnDisk(t, f)
			if code := touch(f, l); code.IsAnswer() {
				t.Errorf("code %v", code)
			}
			checkFailStop(t, f, fatal, ErrDamaged)
		})
	}
}

// corruptOnDisk overwrites a byte in each occurrence of "Bob" and "text" in the checkpoint file.
func corruptOnDisk(t *testing.T, f *FSM) {
	t.Helper()
	file, err := os.OpenFile(f.path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	data, err := io.ReadAll(file)
	if err != nil {
		t.Fatal(err)
	}
	for at := 8192; at < len(data); at++ { // skip bbolt's two meta pages
		if s := string(data[at:min(at+4, len(data))]); s == "text" || strings.HasPrefix(s, "Bob") {
			file.WriteAt([]byte{'#'}, int64(at+2))
		}
	}
}

// TestHalfAnEntryIsNotStored checks that no checkpoint is written after an entry failed midway. It
// would contain part of the entry's effects but not its index, so a restart would apply them twice.
func TestHalfAnEntryIsNotStored(t *testing.T) {
	var f *FSM
	var stored error
	armed := false
	f, fatal := startFallible(t, Config{OnEvents: func([]Event) { // OnEvents runs before the FSM is marked as failed
		if armed {
			stored = f.checkpoint()
		}
	}})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "Bob"})
	for range 2 {
		l.cmd(parley.Send{To: "bob", Body: "text"})
	}
	l.checkpoint()
	for _, name := range []string{"eve", "fay"} { // two more checkpoints push Bob's messages out of memory
		l.cmd(parley.CreateUser{Name: name})
		l.checkpoint()
	}
	corruptOnDisk(t, f)
	armed = true
	two := entryOf(t, l.index+1, epoch,
		parley.Request{Command: parley.Send{To: "fay"}},
		parley.Request{Command: parley.Ack{User: "bob", UpTo: parley.MessageID(position(2, 0))}})
	if r, ok := f.Apply(two).(error); !ok {
		t.Errorf("response %v", r)
	}
	if stored == nil {
		t.Error("half an entry was stored")
	}
	checkFailStop(t, f, fatal, ErrDamaged)
}

func TestEntryThatCannotBeApplied(t *testing.T) {
	good := parley.Request{Command: parley.CreateUser{Name: "bob"}}
	reseal := func(b []byte) []byte {
		n := Batch{Version: uint64(b[0]), buf: b, n: int(b[14])}
		return n.Encode(epoch)
	}
	for what, c := range map[string]struct {
		change func([]byte) []byte
		want   error
	}{
		"checksum":      {func(b []byte) []byte { b[len(b)-1] ^= 1; return b }, ErrEntry},
		"version":       {func(b []byte) []byte { b[0]++; return b }, ErrEntry},
		"short":         {func(b []byte) []byte { return reseal(b[:len(b)-1]) }, ErrEntry},
		"long":          {func(b []byte) []byte { return reseal(append(b, 0)) }, ErrEntry},
		"empty":         {func([]byte) []byte { return nil }, ErrEntry},
		"newer entry":   {func(b []byte) []byte { b[0] = Version + 1; return reseal(b) }, ErrVersion},
		"newer command": {func(b []byte) []byte { b[entryHeader] = 99; return reseal(b) }, ErrVersion},
		"newer state":   {func([]byte) []byte { return entryBytes(func(b *Batch) { b.Add(good); b.AddSetVersion(Version + 1) }) }, ErrVersion},
	} {
		t.Run(what, func(t *testing.T) {
			f, fatal := startFallible(t, Config{})
			one, two, three := entryOf(t, 1, epoch, good), entryOf(t, 2, epoch, good, good), entryOf(t, 3, epoch, good)
			two.Data = c.change(two.Data)
			r := f.ApplyBatch([]*raft.Log{one, two, three})
			if _, ok := r[0].(Results); !ok {
				t.Errorf("the entry before: %v", r[0])
			}
			for _, x := range r[1:] {
				if err, ok := x.(error); !ok || !errors.Is(err, c.want) {
					t.Errorf("response %v", x)
				}
			}
			if f.Applied() != 1 {
				t.Errorf("applied %d", f.Applied())
			}
			checkFailStop(t, f, fatal, c.want)
		})
	}
}

// TestCheckpointFails checks that a failure to write a checkpoint is fatal.
func TestCheckpointFails(t *testing.T) {
	f, fatal := startFallible(t, Config{})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "bob"})
	f.st.db.Close() // simulates a lost disk
	if err := f.Checkpoint(t.Context()); err == nil {
		t.Error("checkpoint without a disk")
	}
	if err := <-fatal; err == nil || f.Err() != err {
		t.Errorf("fatal: %v, Err %v", err, f.Err())
	}
}

// TestRestoreFails checks that a failure to move a snapshot into place is fatal. Later checkpoints
// could otherwise go to a file that has been unlinked.
func TestRestoreFails(t *testing.T) {
	source := start(t, Config{})
	l := newTestLog(t, source)
	l.cmd(parley.CreateUser{Name: "bob"})
	l.checkpoint()
	meta, r, err := source.Snapshots().Open(checkpointID)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	f, fatal := startFallible(t, Config{})
	_, r, err = f.Snapshots().Open(receive(t, f, meta, r))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(f.snaps.received.path); err != nil {
		t.Fatal(err)
	}
	if err := f.Restore(r); err == nil {
		t.Error("restored from nothing")
	}
	checkFailStop(t, f, fatal, fs.ErrNotExist)
}

// FuzzVerify corrupts a checkpoint file arbitrarily. Verification must terminate without a panic,
// and any error must be ErrDamaged or ErrVersion. The input is a list of patches, each a 4-byte
// offset followed by the 8 bytes to write there.
func FuzzVerify(f *testing.F) {
	file, _ := sampleCheckpoint(f)
	f.Add([]byte{})
	f.Add([]byte{0, 0, 0x20, 0x0c, 0xff, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, patch []byte) {
		disk := bytes.Clone(file)
		for ; len(patch) >= 12; patch = patch[12:] {
			copy(disk[int(binary.BigEndian.Uint32(patch))%len(disk):], patch[4:12])
		}
		_, err := verifyPages(bytes.NewReader(disk), int64(len(disk)))
		if err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrVersion) {
			t.Error(err)
		}
	})
}
