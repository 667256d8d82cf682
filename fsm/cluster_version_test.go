package fsm

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestFormatsFollowStateVersion checks that entries and checkpoints are written in the version of
// the state, not that of the binary, and that this version never decreases.
func TestFormatsFollowStateVersion(t *testing.T) {
	if entry := (&Batch{Version: Version + 1}).Encode(epoch); entry[0] != Version+1 {
		t.Errorf("an entry for version %d has version %d", Version+1, entry[0])
	}
	dir := t.TempDir()
	f := start(t, Config{Dir: dir})
	f.version.Store(Version + 1)
	f.Apply(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: entryBytes(func(b *Batch) { b.AddSetVersion(Version) })})
	if f.Version() != Version+1 {
		t.Errorf("the version fell to %d", f.Version())
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(Config{Dir: dir}); err == nil || err.Error() != "fsm: verify "+f.path+": "+TooOld(Version+1).Error() {
		t.Errorf("the checkpoint of a newer version: %v", err)
	}
}
