package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/parley-chat/parley/internal/trust"
)

// The preface is the first message on a connection after the TLS handshake. The dialer sends
//
//	"parley-peer" | u8 version | u64 generation | u8 kind | u8 n | n bytes: its own name
//
// and waits for
//
//	u8 version | u64 generation | u64 index of its list of nodes | u8 answer | u8 n | n bytes: reason of a refusal
//
// before it sends anything else. An unknown version is refused before the rest is read.
const (
	magic   = "parley-peer"
	version = 1
)

// kind is the purpose of a connection.
type kind byte

const (
	kindRaft    kind = 1 // hashicorp/raft's network transport
	kindForward kind = 2 // frames of package wire
	kindFiles   kind = 3 // file transfers, in the format described in files.go
	kindJoin    kind = 4 // one request of a node whose key may be unknown, in the format described in join.go
)

func (k kind) String() string {
	switch k {
	case kindRaft:
		return "raft"
	case kindForward:
		return "forward"
	case kindFiles:
		return "files"
	case kindJoin:
		return "join"
	}
	return fmt.Sprintf("kind %d", byte(k))
}

// The values of the answer byte.
const (
	accepted   = 0
	refused    = 1
	unknownKey = 2 // the dialer's key is not in the list of nodes
)

// preface is what the dialing node sends first.
type preface struct {
	generation uint64 // of the dialer's data; see node.Node.Generation
	kind       kind
	from       string
}

func (p preface) write(w io.Writer) error {
	b := binary.BigEndian.AppendUint64(append([]byte(magic), version), p.generation)
	b = append(b, byte(p.kind), byte(len(p.from)))
	b = append(b, p.from...)
	_, err := w.Write(b)
	return err
}

// readPreface reads the preface, and no byte after it.
func readPreface(r io.Reader) (preface, error) {
	var p preface
	head := make([]byte, len(magic)+1)
	if _, err := io.ReadFull(r, head); err != nil {
		return p, fmt.Errorf("preface: %w", err)
	}
	if string(head[:len(magic)]) != magic {
		return p, errors.New("preface: not that of a Parley node")
	}
	if v := head[len(magic)]; v != version {
		return p, fmt.Errorf("preface: version %d, this node speaks version %d only", v, version)
	}
	rest := make([]byte, 8+1+1)
	if _, err := io.ReadFull(r, rest); err != nil {
		return p, fmt.Errorf("preface: %w", err)
	}
	p.generation = binary.BigEndian.Uint64(rest)
	p.kind = kind(rest[8])
	name := make([]byte, rest[9])
	if _, err := io.ReadFull(r, name); err != nil {
		return p, fmt.Errorf("preface: %w", err)
	}
	p.from = string(name)
	return p, nil
}

// errUnknownKey refuses a dialer whose key is not in the list of nodes.
var errUnknownKey = errors.New("its key is not in the list of nodes: it has just joined, was removed, or never was a member")

// writeAnswer answers a preface. It accepts the connection if why is nil. index is that of the list
// by which the dialer's key was checked.
func writeAnswer(w io.Writer, generation, index uint64, why error) error {
	b := binary.BigEndian.AppendUint64([]byte{version}, generation)
	b = binary.BigEndian.AppendUint64(b, index)
	text, answer := "", byte(accepted)
	switch {
	case errors.Is(why, errUnknownKey):
		answer = unknownKey
	case why != nil:
		text, answer = why.Error(), refused
		text = text[:min(len(text), 255)]
	}
	_, err := w.Write(append(append(b, answer, byte(len(text))), text...))
	return err
}

// answerHead is the length of an answer without its text.
const answerHead = 1 + 8 + 8 + 1 + 1

// readAnswer returns the generation of the other node, and nil if the preface was accepted. The
// generation is also valid with a refusal. It reads no byte after the answer.
func readAnswer(r io.Reader) (generation uint64, err error) {
	head := make([]byte, answerHead)
	if _, err := io.ReadFull(r, head); err != nil {
		return 0, fmt.Errorf("no answer to the preface: %w", err)
	}
	text := make([]byte, head[18])
	if _, err := io.ReadFull(r, text); err != nil {
		return 0, fmt.Errorf("no answer to the preface: %w", err)
	}
	generation = binary.BigEndian.Uint64(head[1:])
	switch head[17] {
	case accepted:
		return generation, nil
	case unknownKey:
		return generation, &trust.UnknownKeyError{Index: binary.BigEndian.Uint64(head[9:])}
	}
	return generation, fmt.Errorf("refused by a node of version %d: %q", head[0], text)
}
