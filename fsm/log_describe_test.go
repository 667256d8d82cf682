package fsm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// Each kind of command is described, and no secret is shown.
func TestDescribeEntry(t *testing.T) {
	entry := everyOp().Encode(epoch)
	stamp, commands, err := DescribeEntry(entry, 5)
	if err != nil || !stamp.Equal(epoch) {
		t.Errorf("%v, %v", stamp, err)
	}
	text := strings.Join(commands, "\n") + "\n"
	golden(t, "describe.golden", text)
	for _, secret := range []string{"argon2", "a key", "another key"} {
		if strings.Contains(text, secret) {
			t.Errorf("%q is in the description", secret)
		}
	}
}

// The commands before one that this binary does not know are still described.
func TestDescribeEntryUpToUnknownCommand(t *testing.T) {
	b := new(Batch)
	b.Add(parley.Request{Command: parley.DeleteUser{Name: "bob"}})
	b.buf = new(op).appendHeader(b.buf, 200, nil)
	b.n++
	if stamp, commands, err := DescribeEntry(b.Encode(epoch), 5); !errors.Is(err, ErrVersion) || len(commands) != 1 || !stamp.Equal(epoch) {
		t.Errorf("%v %q %v", stamp, commands, err)
	}
	if stamp, commands, err := DescribeEntry([]byte("no entry"), 5); !errors.Is(err, ErrEntry) || len(commands) != 0 || !stamp.IsZero() {
		t.Errorf("%v %q %v", stamp, commands, err)
	}
}

// TestPanicNamesEntry: a bug in a command crashes all nodes. What they print must name the entry.
func TestPanicNamesEntry(t *testing.T) {
	f := newScript(t).f
	f.ops = []op{{command: (*setNodeCmd)(nil)}}
	defer func() {
		if p := recover(); !strings.HasPrefix(fmt.Sprint(p), "log entry 12 of term 3: runtime error: ") {
			t.Errorf("panic %v", p)
		}
	}()
	_, _ = f.applyEntry(f.st, decoded{log: &raft.Log{Index: 12, Term: 3}, to: 1})
}
