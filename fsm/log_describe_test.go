package fsm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
)

// TestWords compares the words for each kind of command. Secrets must not be among them.
func TestWords(t *testing.T) {
	b := everyOp()
	b.Add(parley.Request{Command: parley.Mark{User: "ann", Conversation: "#ops", UpTo: 1 << 40}})
	b.Add(parley.Request{Command: parley.Send{To: "#ops", Body: "👍", Attributes: "kind=reaction\nre=000000001c000\n"}})
	b.Add(parley.Request{Command: parley.SetProfile{User: "ann", Item: "device", Value: "a key"}})
	b.AddProgress(NotificationProgress{Key: "a key"})
	b.AddProgress(NotificationProgress{UpTo: 1 << 40, Deliveries: []Item{{"k", "v"}}, Gone: []GoneDevice{{"ann", Item{"device:1", "a key"}}}})
	b.AddTrimRoom("#ops")
	b.AddErase(Erasure{Positions: []uint64{1 << 16, 2 << 16}, Stored: 10})
	entry := b.Encode(epoch)
	stamp, commands, err := DescribeEntry(entry, 5)
	if err != nil || !stamp.Equal(epoch) {
		t.Errorf("%v, %v", stamp, err)
	}
	text := strings.Join(commands, "\n") + "\n"
	golden(t, "words.golden", text)
	for _, secret := range []string{"argon2", "a key", "kind "} { // "kind ": a command without words of its own
		if strings.Contains(text, secret) {
			t.Errorf("%q is in the words", secret)
		}
	}
}

// TestWordsUntilDamage: the commands before one that this program does not know are readable.
func TestWordsUntilDamage(t *testing.T) {
	b := new(Batch)
	b.Add(parley.Request{Command: parley.DeleteUser{Name: "bob"}})
	b.add(&op{kind: 200})
	if stamp, commands, err := DescribeEntry(b.Encode(epoch), 5); !errors.Is(err, ErrVersion) || len(commands) != 1 || !stamp.Equal(epoch) {
		t.Errorf("%v %q %v", stamp, commands, err)
	}
	if stamp, commands, err := DescribeEntry([]byte("no entry"), 5); !errors.Is(err, ErrEntry) || len(commands) != 0 || !stamp.IsZero() {
		t.Errorf("%v %q %v", stamp, commands, err)
	}
}

// TestPanicNamesEntry: a bug in a command ends all nodes. What they print must name the entry.
func TestPanicNamesEntry(t *testing.T) {
	f := newScript(t).f
	f.ops = []op{{kind: opSetNode}} // without a node
	defer func() {
		if p := recover(); !strings.HasPrefix(fmt.Sprint(p), "log entry 12 of term 3: runtime error: ") {
			t.Errorf("panic %v", p)
		}
	}()
	_, _ = f.applyEntry(f.st, decoded{log: &raft.Log{Index: 12, Term: 3}, to: 1})
}
