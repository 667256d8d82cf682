package wire

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// protocolDoc returns docs/protocol.md, which others use to write clients.
func protocolDoc(t *testing.T) string {
	text, err := os.ReadFile("../docs/protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestProtocolDocHasEveryCode(t *testing.T) {
	text, named := protocolDoc(t), 0
	for c := parley.Code(0); c < 1000; c++ {
		name := c.String()
		if strings.HasPrefix(name, "code ") {
			continue
		}
		named++
		if row := fmt.Sprintf("\n| %d | %s", c, name); !strings.Contains(text, row) {
			t.Errorf("no row %q", row[1:])
		}
	}
	if named < 21 {
		t.Errorf("only %d codes", named)
	}
}

// The specification must list every kind of frame.
func TestProtocolDocHasEveryKind(t *testing.T) {
	text := protocolDoc(t)
	for row, n := range map[string]int{
		"Do": int(KindDo), "Get": int(KindGet), "Watch": int(KindWatch), "Credit": int(KindCredit), "Cancel": int(KindCancel),
		"Call": int(KindCall), "Ping": int(KindPing), "Pong": int(KindPong), "Result": int(KindResult), "Error": int(KindError),
		"Login": int(KindLogin), "Push": int(KindPush), "Reply": int(KindReply), "Redirect": int(KindRedirect),
	} {
		if row = fmt.Sprintf("\n| %d | %s |", n, row); !strings.Contains(text, row) {
			t.Errorf("no row %q", row[1:])
		}
	}
}

// The specification's example must have exactly the bytes that this package produces.
func TestProtocolDocExampleMatchesCodec(t *testing.T) {
	do := func(id uint64, r parley.Request) []byte {
		b, err := AppendDo(nil, id, &r)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	id := parley.SessionID{4: 1, 5: 4, 6: 0xa1, 15: 0xb2}
	want := [][]byte{
		do(2, parley.Request{Session: id, Seq: 1, Command: parley.Send{From: "ann", To: "bob", Body: "hi, bob"}}),
		AppendResult(nil, 2, &parley.Result{Message: 42}),
	}
	lines := regexp.MustCompile(`(?m)^[→←] ([0-9a-f ]+)(…?)`).FindAllStringSubmatch(protocolDoc(t), -1)
	if len(lines) != len(want) {
		t.Fatalf("%d lines of example, want %d", len(lines), len(want))
	}
	for i, line := range lines {
		got, err := hex.DecodeString(strings.ReplaceAll(line[1], " ", ""))
		if err != nil || !bytes.HasPrefix(want[i], got) || line[2] == "" && len(got) != len(want[i]) {
			t.Errorf("line %d is %x, want %x", i+1, got, want[i])
		}
	}
}
