package store

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// TestReadUntilDamage: a reader gets the entries before the damage, in both files, and changes nothing.
func TestReadUntilDamage(t *testing.T) {
	s, dir := stagedLog(t, 1, 390)
	good := image(t, s, dir)
	for _, c := range []struct {
		file    string
		damaged uint64 // the index of the entry to corrupt, or 0 for none
		last    uint64 // the last entry that Read should return
	}{
		{stableFile, 0, 390},
		{stableFile, 105, 104},
		{stageFile, 355, 350}, // the whole batch is lost
	} {
		text := bytes.Repeat([]byte{byte(c.damaged)}, 100) // no other entry has this many copies of the byte
		bad := good[c.file]
		if c.damaged != 0 {
			bad = bytes.ReplaceAll(bad, text, bytes.Repeat([]byte("x"), 100))
		}
		fs := good.with(c.file, bad)
		at, last := fs.write(t), uint64(0)
		err := readLog(filepath.Join(at, stableFile), func(e *raft.Log) {
			last++
			if !same(e, sealed(t, last)) {
				t.Fatalf("entry %d differs", last)
			}
		})
		if last != c.last || errors.Is(err, ErrDamaged) != (c.damaged != 0) {
			t.Errorf("entry %d in %s is damaged: read up to entry %d, %v", c.damaged, c.file, last, err)
		}
		for name, b := range readFiles(t, at) {
			if !bytes.Equal(b, fs[name]) {
				t.Errorf("%s has changed", name)
			}
		}
	}
}

func sealed(t *testing.T, i uint64) *raft.Log {
	e := entry(i)
	if err := seal(e); err != nil {
		t.Fatal(err)
	}
	return e
}
