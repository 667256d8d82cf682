package node

import (
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/node/internal/store"
)

// LogEntry is an entry of the Raft log, as read from a stopped node by [ReadLog].
type LogEntry struct {
	Index, Term uint64
	Sum         uint32 // CRC32C over index, term, type and data
	log         *raft.Log
}

// ReadLog checks the log in a data directory and calls f with each entry, in order. An entry is valid
// until f returns. If the log is damaged, f gets the entries before the damage. The node must not be
// running. ReadLog changes nothing in the directory.
func ReadLog(dir string, f func(LogEntry)) error {
	return store.Read(dir, func(l *raft.Log) {
		f(LogEntry{l.Index, l.Term, binary.BigEndian.Uint32(l.Extensions[1:]), l})
	})
}

// Describe returns the entry in human-readable form, with one line for each command. at is the
// entry's timestamp, and zero for Raft's internal entries.
func (e *LogEntry) Describe() (at time.Time, lines []string) {
	defer func() {
		if p := recover(); p != nil { // this is used to inspect the very entries that crash nodes
			lines = append(lines, fmt.Sprintf("this binary fails to decode the entry, which has %d bytes: %v", len(e.log.Data), p))
		}
	}()
	switch e.log.Type {
	case raft.LogCommand:
		at, lines, err := fsm.DescribeEntry(e.log.Data, e.Index)
		if err != nil {
			lines = append(lines, err.Error())
		}
		if len(lines) == 0 {
			lines = []string{"no commands"}
		}
		return at, lines
	case raft.LogNoop:
		return at, []string{fmt.Sprintf("a leader begins term %d", e.Term)}
	case raft.LogConfiguration:
		var nodes []string
		for _, s := range raft.DecodeConfiguration(e.log.Data).Servers {
			text := fmt.Sprintf("%s with server ID %s", s.Address, s.ID)
			if s.Suffrage != raft.Voter {
				text += " and without a vote"
			}
			nodes = append(nodes, text)
		}
		return at, []string{"the nodes are " + strings.Join(nodes, ", ")}
	}
	return at, []string{fmt.Sprintf("an entry of Raft: %v", e.log.Type)}
}
