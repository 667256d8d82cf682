package node

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// After a clean stop, all nodes have the same log.
func TestReadLog(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	for range 5 {
		must(t, c.leader(), parley.CreateUser{Name: "anna"})
		must(t, c.leader(), parley.DeleteUser{Name: "anna"})
	}
	c.sameDigest()
	if err := ReadLog(filepath.Join(c.dir, "n1"), func(LogEntry) {}); err == nil {
		t.Error("the log of a node that runs was read")
	}
	for _, name := range c.names {
		c.kill(name)
	}
	var first []uint32 // the checksums of the first node's entries
	for _, name := range c.names {
		var log []uint32
		err := ReadLog(filepath.Join(c.dir, name), func(e LogEntry) {
			if log = append(log, e.Sum); e.Index != uint64(len(log)) {
				t.Fatalf("%s has entry %d in place %d", name, e.Index, len(log))
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		if first == nil {
			first = log
		}
		if len(log) < 10 {
			t.Fatalf("%s has %d entries", name, len(log))
		}
		for i := range min(len(first), len(log)) {
			if log[i] != first[i] {
				t.Fatalf("entry %d of %s is not that of n1", i+1, name)
			}
		}
	}
	if err := ReadLog(t.TempDir(), func(LogEntry) {}); err == nil {
		t.Error("a log was read where there is none")
	}
}

// An entry that would crash a node must not crash the command that displays the log.
func TestDescribeSurvivesBadEntries(t *testing.T) {
	for _, l := range []raft.Log{
		{Type: raft.LogCommand, Data: []byte("bad")},
		{Type: raft.LogConfiguration, Data: []byte("bad")}, // makes Raft's decoder panic
		{Type: 200},
	} {
		e := LogEntry{log: &l}
		if _, lines := e.Describe(); len(lines) != 1 || strings.TrimSpace(lines[0]) == "" {
			t.Errorf("%v: %q", l.Type, lines)
		} else {
			t.Log(lines[0])
		}
	}
}
