package node

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/node/internal/store"
)

// fakeDisk is a store whose Commit blocks until the test lets it succeed or fail.
type fakeDisk struct {
	have  chan error
	asked chan uint64
}

func (d fakeDisk) Commit(e store.EntryID) error {
	d.asked <- e.Index
	return <-d.have
}

func (fakeDisk) WriteCommitted() error      { return nil }
func (fakeDisk) SetSnapshot(uint64, uint64) {}

// Entries that are not on this node's disk are not applied, whatever Raft says.
func TestNothingBeforeTheDisk(t *testing.T) {
	f, err := fsm.Open(fsm.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	d := durable{f, fakeDisk{make(chan error), make(chan uint64, 2)}, storeNoNodes}
	log := &raft.Log{Index: 3, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{})}
	done := make(chan any)
	go func() { done <- d.Apply(log) }()
	select {
	case r := <-done:
		t.Fatalf("applied before the entry is on disk: %v", r)
	case <-time.After(20 * time.Millisecond):
	}
	broken := errors.New("input/output error")
	d.store.(fakeDisk).have <- broken
	if r := <-done; r != broken || f.Applied() != 0 {
		t.Errorf("response %v, applied %d: want the disk's error and nothing applied", r, f.Applied())
	}
	go func() { done <- d.Apply(log) }()
	d.store.(fakeDisk).have <- nil
	if r := <-done; r != nil || f.Applied() != 3 {
		t.Errorf("response %v, applied %d", r, f.Applied())
	}
	if a, b := <-d.store.(fakeDisk).asked, <-d.store.(fakeDisk).asked; a != 3 || b != 3 {
		t.Errorf("the disk was asked for %d and %d, want 3", a, b)
	}
}

// countingDisk is a store that has every entry, and counts the calls of WriteCommitted.
type countingDisk struct{ writes int }

func (*countingDisk) Commit(store.EntryID) error { return nil }
func (*countingDisk) SetSnapshot(uint64, uint64) {}

func (d *countingDisk) WriteCommitted() error {
	d.writes++
	return nil
}

// Only messages are acknowledged before the file "committed" has them. Any other command may revoke a login.
func TestRevocationIsRecordedBeforeItsResult(t *testing.T) {
	f, err := fsm.Open(fsm.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	send, ack := parley.Send{To: "ann", Body: "hello"}, parley.Ack{User: "ann", UpTo: 1}
	for i, x := range []struct {
		commands []parley.Command
		writes   int
	}{
		{[]parley.Command{send, ack}, 0},
		{[]parley.Command{send, parley.RevokeToken{User: "ann", ID: 1}, send}, 1},
		{[]parley.Command{parley.DeleteUser{Name: "ann"}}, 1},
	} {
		batch := fsm.Batch{Version: f.Version()}
		for _, c := range x.commands {
			if r, refused := batch.Add(parley.Request{Command: c}); refused {
				t.Fatalf("%T: %v", c, r.Err())
			}
		}
		disk := new(countingDisk)
		durable{f, disk, storeNoNodes}.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Data: batch.Encode(time.Now())})
		if disk.writes != x.writes {
			t.Errorf("%+v: %d writes, want %d", x.commands, disk.writes, x.writes)
		}
	}
}

func storeNoNodes() error { return nil }
