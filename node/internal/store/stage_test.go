package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/test/lab/pages"
)

const stageFile = stableFile + ".stage"

// files are the contents of a directory, by name.
type files map[string][]byte

// readFiles reads all files in a directory. It omits the unused end of the bbolt file.
func readFiles(t *testing.T, dir string) files {
	t.Helper()
	fs := make(files)
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		read := os.ReadFile
		if e.Name() == stableFile {
			read = pages.Read
		}
		if fs[e.Name()], err = read(filepath.Join(dir, e.Name())); err != nil {
			t.Fatal(err)
		}
	}
	return fs
}

func used(b []byte) int { return len(bytes.TrimRight(b, "\x00")) }

// write writes the files to a new temporary directory, and returns its path.
func (fs files) write(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, b := range fs {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func (fs files) with(name string, b []byte) files {
	changed := maps.Clone(fs)
	changed[name] = b
	return changed
}

// stagedLog creates a log with the entries from..to, appended in batches of at most 10. The store stays
// open, so its directory looks as it would after a kill.
func stagedLog(t *testing.T, from, to uint64) (s *Store, dir string) {
	t.Helper()
	dir = t.TempDir()
	s = open(t, filepath.Join(dir, stableFile), true)
	t.Cleanup(func() { s.Close() })
	vote(t, s, 1000, "n1")
	for i := from; i <= to; i += 10 {
		appendEntries(t, s, i, min(i+9, to))
	}
	return s, dir
}

// image copies the files as a kill would leave them, between two operations on the disk.
func image(t *testing.T, s *Store, dir string) files {
	t.Helper()
	s.log.appending.Lock()
	defer s.log.appending.Unlock()
	s.log.moving.Lock()
	defer s.log.moving.Unlock()
	return readFiles(t, dir)
}

// reopened opens a store on a copy of the files.
func (fs files) reopened(t *testing.T) (*Store, error) {
	t.Helper()
	s, err := Open(config(filepath.Join(fs.write(t), stableFile), false, func(error) {}))
	if err == nil {
		t.Cleanup(func() { s.Close() })
	}
	return s, err
}

// holds checks that the files contain a log that begins at first or earlier, ends at last, and can be
// appended to.
func (fs files) holds(t *testing.T, first, last uint64) {
	t.Helper()
	s, err := fs.reopened(t)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if f, _ := s.log.FirstIndex(); f < first {
		first = f // compacted entries may reappear after a kill
	}
	ends(t, s, first, last)
	appendEntries(t, s, last+1, last+5)
	ends(t, s, first, last+5)
}

// unstaged moves all entries to raft-boltdb.
func unstaged(t *testing.T, s *Store) {
	t.Helper()
	if err := s.log.unstage(); err != nil {
		t.Fatal(err)
	}
}

// A kill at any moment, while entries are moved and compacted, loses nothing that was
// stored before.
func TestKillWhileMoving(t *testing.T) {
	t.Parallel()
	s, dir := stagedLog(t, 1, 60)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := uint64(61); ; i += 10 {
			select {
			case <-stop:
				return
			default:
			}
			appendEntries(t, s, i, i+9)
			if i%200 == 1 {
				if err := s.log.DeleteRange(1, i-100); err != nil {
					t.Error(err)
				}
			}
		}
	})
	for range 30 {
		before, _ := s.log.LastIndex()
		before = s.log.durable(before) // the last entries may still be unsynced
		fs := image(t, s, dir)
		after, _ := s.log.LastIndex()
		again, err := fs.reopened(t)
		if err != nil {
			t.Fatal(err)
		}
		first, last := again.log.first, again.log.last
		if last < before || last > after {
			t.Errorf("the log ends at %d, it was %d to %d", last, before, after)
		}
		ends(t, again, first, last)
		again.Close()
	}
	close(stop)
	wg.Wait()
}

// When a new leader replaces the newest entries, they do not come back after a kill.
func TestKillWhileTruncating(t *testing.T) {
	s, dir := stagedLog(t, 1, 120)
	if err := s.log.DeleteRange(1, 7); err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- s.log.DeleteRange(100, 120) }()
	for truncated := false; !truncated; {
		select {
		case err := <-done:
			truncated = true
			if err != nil {
				t.Fatal(err)
			}
		default:
		}
		again, err := image(t, s, dir).reopened(t)
		if err != nil {
			t.Fatal(err)
		}
		if last := again.log.last; last != 99 && (last != 120 || truncated) {
			t.Errorf("the log ends at %d", last)
		}
		ends(t, again, again.log.first, again.log.last)
	}
	appendEntries(t, s, 100, 101)
	image(t, s, dir).holds(t, 8, 101)
	if err := s.log.DeleteRange(1, 101); err != nil {
		t.Fatal(err)
	}
	again, err := image(t, s, dir).reopened(t)
	if err != nil {
		t.Fatal(err)
	}
	ends(t, again, 0, 0)
}

// After random operations and a kill at any time, the log matches an in-memory model, except that
// compacted entries may reappear.
func TestStageAgainstModel(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	s, dir := stagedLog(t, 1, 0)
	term := uint64(1)
	var model []*raft.Log
	first := func() uint64 { return model[0].Index }
	next := uint64(1)
	for range 400 {
		switch what := rng.IntN(20); {
		case what < 12:
			var es []*raft.Log
			for range 1 + rng.IntN(20) {
				es = append(es, &raft.Log{Index: next, Term: term, Data: bytes.Repeat(fmt.Append(nil, term, next, " "), rng.IntN(60))})
				next++
			}
			if err := s.log.StoreLogs(es); err != nil {
				t.Fatal(err)
			}
			model = append(model, es...)
		case what < 15 && len(model) > 1: // compaction
			n := rng.IntN(len(model) - 1)
			if err := s.log.DeleteRange(first(), model[n].Index); err != nil {
				t.Fatal(err)
			}
			model = model[n+1:]
		case what < 16 && len(model) > 1: // truncation
			n := max(0, len(model)-1-rng.IntN(40))
			if err := s.log.DeleteRange(model[n].Index, next-1); err != nil {
				t.Fatal(err)
			}
			next, model, term = model[n].Index, model[:n:n], term+1
		case what < 17: // an installed snapshot
			if len(model) == 0 || rng.IntN(4) > 0 {
				continue
			}
			if err := s.log.DeleteRange(first(), next-1); err != nil {
				t.Fatal(err)
			}
			next, model = next+uint64(rng.IntN(50)), nil
		default:
			fs := image(t, s, dir)
			s.Close()
			dir = fs.write(t)
			s = open(t, filepath.Join(dir, stableFile), false)
			matches(t, s, model)
			if f, _ := s.log.FirstIndex(); len(model) > 0 && f < first() { // delete reappeared entries before the next comparison
				if err := s.log.DeleteRange(f, first()-1); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	s.Close()
}

// same reports whether two log entries are equal.
func same(a, b *raft.Log) bool {
	return a.Index == b.Index && a.Term == b.Term && a.Type == b.Type && bytes.Equal(a.Data, b.Data) && bytes.Equal(a.Extensions, b.Extensions)
}

// matches checks that the store's log has the entries of the model.
func matches(t *testing.T, s *Store, model []*raft.Log) {
	t.Helper()
	last, _ := s.log.LastIndex()
	if len(model) == 0 {
		if last != 0 {
			t.Fatalf("the log ends at %d, want it empty", last)
		}
		return
	}
	if f, _ := s.log.FirstIndex(); f == 0 || f > model[0].Index || last != model[len(model)-1].Index {
		t.Fatalf("log is %d to %d, want %d to %d", f, last, model[0].Index, model[len(model)-1].Index)
	}
	for _, want := range model {
		var e raft.Log
		if err := s.log.GetLog(want.Index, &e); err != nil || !same(&e, want) {
			t.Fatalf("entry %d: %v", want.Index, err)
		}
	}
}

// Whatever byte of the staging file is changed, the store either does not open or
// holds exactly what was put in.
func TestFlippedBytesInStage(t *testing.T) {
	t.Parallel()
	s, dir := stagedLog(t, 1, 300)
	good := image(t, s, dir)
	b := good[stageFile]
	caught, missed := 0, 0
	stride := 401
	if testing.Short() {
		stride = 1999
	}
	for at := rand.IntN(stride); at < len(b); at += 1 + rand.IntN(stride) {
		bad := bytes.Clone(b)
		bad[at] ^= 1 << rand.IntN(8)
		s, err := good.with(stageFile, bad).reopened(t)
		if err != nil {
			caught++
			if !errors.Is(err, ErrDamaged) {
				t.Errorf("byte %d: %v is not ErrDamaged", at, err)
			}
			continue
		}
		missed++
		ends(t, s, 1, 300)
		s.Close()
	}
	t.Logf("%d caught, %d without effect", caught, missed)
	if caught == 0 {
		t.Error("no flipped byte was caught")
	}
}

// Corruption of any written byte of a segment is detected, even in the last batch.
func TestEveryByteOfASegment(t *testing.T) {
	s, dir := stagedLog(t, 1, 35)
	b := image(t, s, dir)[stageFile]
	cycle := s.log.stage.current.cycle
	for at := range used(b) {
		bad := bytes.Clone(b)
		bad[at] ^= 1 << rand.IntN(8)
		if _, err := readSegment(nil, bad[:testSegment], 0, cycle); !errors.Is(err, ErrDamaged) {
			t.Errorf("byte %d: %v", at, err)
		}
	}
}

// A sector of zeros is detected, except in the last batch. There it looks like a torn write, and costs
// only that batch. See "Promises" in docs/reliability.md.
func TestZeroedSectorIsDetectedBeforeTheLastBatch(t *testing.T) {
	s, dir := stagedLog(t, 1, 30)
	lastBatch := int(s.log.stage.current.end)
	appendEntries(t, s, 31, 60) // one batch of several sectors
	b := image(t, s, dir)[stageFile]
	for at := 0; at < used(b); at += sector {
		bad := bytes.Clone(b)
		clear(bad[at : at+sector])
		entries, err := readSegment(nil, bad[:testSegment], 0, s.log.stage.current.cycle)
		if at < lastBatch && !errors.Is(err, ErrDamaged) {
			t.Errorf("the sector at byte %d: %d entries and %v, want ErrDamaged", at, len(entries), err)
		}
		if at >= lastBatch && (err != nil || len(entries) != 30) {
			t.Errorf("the sector at byte %d, in the last batch: %d entries and %v, want 30", at, len(entries), err)
		}
	}
}

// torn simulates a torn write: it returns a file with a random subset of the new sectors.
func torn(before, after []byte) []byte {
	b := bytes.Clone(before)
	for at := 0; at < len(b); at += sector {
		if rand.IntN(2) == 0 {
			copy(b[at:at+sector], after[at:])
		}
	}
	return b
}

// A batch that a power loss has torn is ignored, and no other. Its leftover sectors must not become
// part of the next batch, which may be torn as well.
func TestTornStage(t *testing.T) {
	t.Parallel()
	for range 12 {
		s, dir := stagedLog(t, 1, 30)
		before := image(t, s, dir)
		var others []*raft.Log // different entries of the same sizes as the final ones
		for i := uint64(31); i <= 40; i++ {
			e := entry(i)
			e.Data = bytes.Repeat([]byte("x"), len(e.Data))
			others = append(others, e)
		}
		if err := s.log.StoreLogs(others); err != nil {
			t.Fatal(err)
		}
		after := image(t, s, dir)
		left := torn(before[stageFile], after[stageFile])
		if bytes.Equal(left, after[stageFile]) {
			continue
		}
		again, err := before.with(stageFile, left).reopened(t)
		if err != nil {
			t.Fatal(err)
		}
		ends(t, again, 1, 30)
		dir = filepath.Dir(again.log.stage.f.Name())
		before = image(t, again, dir)
		appendEntries(t, again, 31, 40)
		after = image(t, again, dir)
		if left := torn(before[stageFile], after[stageFile]); !bytes.Equal(left, after[stageFile]) {
			before.with(stageFile, left).holds(t, 1, 30)
		}
		after.holds(t, 1, 40)
	}
}

func TestMissingStage(t *testing.T) {
	s, dir := stagedLog(t, 1, 100)
	good := image(t, s, dir)
	b := good[stageFile]
	without := maps.Clone(good)
	delete(without, stageFile)
	unknown := maps.Clone(good)
	delete(unknown, committedFile)
	lost := bytes.Clone(b) // the staging file with its first batch wiped out
	clear(lost[:sector])
	for what, bad := range map[string]files{
		"committed missing": unknown, "committed damaged": good.with(committedFile, good[committedFile][1:]),
		"missing": without, "empty": good.with(stageFile, nil), "cut off": good.with(stageFile, b[:len(b)-sector]),
		"longer": good.with(stageFile, append(bytes.Clone(b), 0)), "sector lost": good.with(stageFile, lost),
		"segments exchanged": good.with(stageFile, append(bytes.Clone(b[testSegment:]), b[:testSegment]...)),
	} {
		if _, err := bad.reopened(t); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// Entries in both the staging file and raft-boltdb must be equal, and there must be no gap between the two.
func TestOverlap(t *testing.T) {
	other := func(i uint64) *raft.Log { e := entry(i); e.Data = append(e.Data, 'x'); return e }
	for _, c := range []struct {
		name     string
		from, to uint64 // the entries in raft-boltdb; the staging file has 20 to 40
		entry    func(uint64) *raft.Log
		first    uint64 // the expected first index, or 0 to expect ErrDamaged
	}{
		{"nothing", 1, 0, entry, 20},
		{"joins", 5, 19, entry, 5},
		{"the same", 5, 30, entry, 5},
		{"all", 20, 40, entry, 20},
		{"front cut off", 25, 30, entry, 25},
		{"differs", 5, 30, other, 0},
		{"last one differs", 20, 20, other, 0},
		{"gap", 5, 18, entry, 0},
		{"goes further", 20, 41, entry, 0},
	} {
		s, dir := stagedLog(t, 20, 40)
		at := image(t, s, dir).write(t)
		path := filepath.Join(at, stableFile)
		db, err := openBolt(path)
		if err != nil {
			t.Fatal(err)
		}
		for i := c.from; i <= c.to; i++ {
			e := c.entry(i)
			if err := errors.Join(seal(e), db.StoreLog(e)); err != nil {
				t.Fatal(err)
			}
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		again, err := Open(config(path, false, func(error) {}))
		switch {
		case err != nil && c.first != 0:
			t.Errorf("%s: %v", c.name, err)
		case err == nil && c.first == 0:
			t.Errorf("%s: it was opened", c.name)
		case err != nil && !errors.Is(err, ErrDamaged):
			t.Errorf("%s: %v is not ErrDamaged", c.name, err)
		case err == nil:
			ends(t, again, c.first, 40)
		}
		if err == nil {
			again.Close()
		}
	}
}

// If both segments are full, appends wait until one has been moved.
func TestAppendsWaitForSpace(t *testing.T) {
	s, _ := stagedLog(t, 1, 0)
	s.log.moving.Lock()
	running, ended := start(func() { appendEntries(t, s, 1, 400) })
	if !running() {
		t.Error("there is space for everything")
	}
	s.log.moving.Unlock()
	ended(t)
	ends(t, s, 1, 400)
}

// A node can start again after it was killed while deleting its log for an installed snapshot.
func TestKilledWhileEmptied(t *testing.T) {
	s, dir := stagedLog(t, 1, deleteChunk+100)
	if err := s.log.unstage(); err != nil {
		t.Fatal(err)
	}
	if err := s.log.cut(1, deleteChunk+100); err != nil {
		t.Fatal(err)
	}
	if _, err := s.log.deleteSome(); err != nil {
		t.Fatal(err)
	}
	again, err := image(t, s, dir).reopened(t)
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Reconcile(50, 900); err != nil {
		t.Error(err)
	}
}

// Old entries are deleted while new ones are moved to raft-boltdb. A kill must not find a gap between them there.
func TestKilledWhileDeletingStagedEntries(t *testing.T) {
	s, dir := stagedLog(t, 1, 60)
	unstaged(t, s)
	appendEntries(t, s, 61, 80)
	if err := s.log.cut(1, 70); err != nil {
		t.Fatal(err)
	}
	unstaged(t, s)
	image(t, s, dir).holds(t, 71, 80)
}

// A corrupted page number in bbolt's file may point to an older version of the log, or to a part of it.
// Each such corruption is either detected or leaves the log intact.
func TestWrongPageNumber(t *testing.T) {
	t.Parallel()
	s, dir := stagedLog(t, 1, 150)
	unstaged(t, s)
	if err := errors.Join(s.log.DeleteRange(1, 30), s.log.DeleteRange(121, 150)); err != nil { // compaction and truncation
		t.Fatal(err)
	}
	var others []*raft.Log
	for i := uint64(121); i <= 150; i++ {
		e := entry(i)
		e.Term = 7
		others = append(others, e)
	}
	if err := s.log.StoreLogs(others); err != nil {
		t.Fatal(err)
	}
	unstaged(t, s)
	log := func(path string) (entries []string, err error) {
		err = readLog(path, func(e *raft.Log) { entries = append(entries, fmt.Sprint(e.Index, e.Term, e.Data)) })
		return entries, err
	}
	fs := image(t, s, dir)
	want, err := log(filepath.Join(dir, stableFile))
	if err != nil || len(want) != 120 {
		t.Fatalf("%d entries, %v", len(want), err)
	}
	tried, accepted := 0, 0
	pages.EachWrong(fs[stableFile], func() {
		tried++
		path := filepath.Join(fs.write(t), stableFile)
		got, err := log(path)
		again, openErr := Open(config(path, false, func(error) {}))
		if errors.Is(err, ErrDamaged) && errors.Is(openErr, ErrDamaged) {
			return
		}
		accepted++
		if err != nil || openErr != nil || !slices.Equal(got, want) {
			t.Errorf("a wrong page number is accepted: %d entries, %v, %v", len(got), err, openErr)
		}
		if openErr == nil {
			again.Close()
		}
	})
	t.Logf("%d page numbers were tried, %d accepted", tried, accepted)
}
