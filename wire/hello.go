package wire

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Version is the version of the framed protocol.
const Version = 1

// The commands of the handshake that opens the framed protocol. It uses classic frames: the client
// sends a hello, and the server answers with one of the others.
const (
	CommandHello    = "hello"
	CommandOK       = "ok"
	CommandRedirect = "redirect"
	CommandNotOK    = "notok"
	CommandError    = "error"
)

// Mode says what a client wants a node to do if it is not the leader.
type Mode string

// The modes that a client can choose in its hello.
const (
	ModeLeader Mode = "leader" // redirect the client, now and whenever the leader changes
	ModeAny    Mode = "any"    // keep the connection, and forward requests to the leader
)

// Welcome is a server's answer to a hello that it accepts.
type Welcome struct {
	Node     string        // the server's node ID
	MaxFrame int           // size limit for frames in both directions, without the length prefix
	Idle     time.Duration // the server's idle timeout for the connection, in whole seconds
	// Generation increases when the cluster is recovered from old data. A client must not use a
	// node with a lower generation than it has seen.
	Generation uint64
}

// generationBits is the maximum width of Welcome.Generation.
const generationBits = 48

// Redirect names the leader. [ReadWelcome] returns it as an error if the node answers a
// hello with a redirect.
type Redirect struct {
	Node string // the leader's node ID
	Addr string // the leader's advertised address for clients; "" if unknown
	// RoundTrip is the round trip from the answering node to the leader, in whole milliseconds. It is 0 if
	// the leader is near.
	RoundTrip time.Duration
}

func (r *Redirect) Error() string {
	return fmt.Sprintf("redirected to the leader %s at %s", r.Node, r.Addr)
}

// AppendHello appends the hello, with which a client opens the framed protocol.
func AppendHello(dst []byte, mode Mode) []byte {
	return AppendClassic(dst, CommandHello, fmt.Sprintf("%d,%s", Version, mode))
}

// ParseHello parses a client's hello. If it returns an error, the server should answer with
// [AppendHelloRefusal].
func ParseHello(c Classic) (Mode, *parley.Error) {
	version, mode, hasMode := strings.Cut(c.Args, ",")
	v, isNumber := parseNumber(version)
	switch {
	case c.Command != CommandHello || !hasMode || !isNumber:
		return "", parley.Errorf(parley.CodeBadRequest, "a hello is 'hello' and '<version>,<mode>'")
	case v != Version:
		return "", parley.Errorf(parley.CodeUnsupported, "version %d of the framed protocol; this node speaks %d", v, Version)
	case Mode(mode) != ModeLeader && Mode(mode) != ModeAny:
		return "", parley.Errorf(parley.CodeUnsupported, "mode %q; there are leader and any", mode)
	}
	return Mode(mode), nil
}

// AppendWelcome appends the frame that accepts a hello.
func AppendWelcome(dst []byte, w Welcome) []byte {
	args := fmt.Sprintf("%d,%s,%d,%d,%d", Version, w.Node, w.MaxFrame, int(w.Idle/time.Second), w.Generation)
	return AppendClassic(dst, CommandOK, args)
}

// AppendRedirect appends the frame that answers a hello with the leader's address. After it,
// the server closes the connection.
func AppendRedirect(dst []byte, r Redirect) []byte {
	args := fmt.Sprintf("%d,%s,%s", Version, r.Node, r.Addr)
	if ms := r.RoundTrip.Milliseconds(); ms > 0 {
		args += fmt.Sprintf(",%d", ms)
	}
	return AppendClassic(dst, CommandRedirect, args)
}

// AppendHelloRefusal appends the frame that refuses a hello: "error" if a retry can help,
// "notok" if not.
func AppendHelloRefusal(dst []byte, e *parley.Error) []byte {
	command := CommandNotOK
	if e.Code.Retryable() {
		command = CommandError
	}
	return AppendClassic(dst, command, fmt.Sprintf("%d,%d,%s", Version, e.Code, e.Detail))
}

// ReadWelcome reads the answer to a hello. It returns a refusal as a *parley.Error, and a
// redirect as a *Redirect.
func ReadWelcome(r io.Reader) (Welcome, error) {
	frame := make([]byte, ClassicFrame)
	if _, err := io.ReadFull(r, frame); err != nil {
		return Welcome{}, err
	}
	c, err := ParseClassic(frame)
	if err != nil {
		return Welcome{}, err
	}
	version, args, _ := strings.Cut(c.Args, ",")
	if v, ok := parseNumber(version); !ok || v != Version {
		return Welcome{}, parley.Errorf(parley.CodeUnsupported,
			"%s %q in answer to a hello of version %d", c.Command, c.Args, Version)
	}
	switch c.Command {
	case CommandOK:
		return parseWelcome(args)
	case CommandRedirect:
		return Welcome{}, parseRedirect(args)
	case CommandNotOK, CommandError:
		return Welcome{}, parseRefusal(args)
	}
	return Welcome{}, badAnswer(c.Command, args)
}

// parseWelcome parses the arguments of a welcome that follow the protocol's version:
// "<node>,<max frame>,<idle seconds>,<generation>".
func parseWelcome(args string) (Welcome, error) {
	parts := strings.Split(args, ",")
	if len(parts) != 4 || parts[0] == "" {
		return Welcome{}, badAnswer(CommandOK, args)
	}
	maxFrame, maxFrameOK := parseNumber(parts[1])
	idle, idleOK := parseNumber(parts[2])
	generation, err := strconv.ParseUint(parts[3], 10, generationBits)
	if !maxFrameOK || !idleOK || err != nil || maxFrame < minFrame || idle == 0 {
		return Welcome{}, badAnswer(CommandOK, args)
	}
	return Welcome{
		Node:       parts[0],
		MaxFrame:   int(maxFrame),
		Idle:       time.Duration(idle) * time.Second,
		Generation: generation,
	}, nil
}

// parseRedirect parses the arguments of a redirect that follow the protocol's version:
// "<node>,<address>", and perhaps ",<round trip in milliseconds>".
func parseRedirect(args string) error {
	node, rest, ok := strings.Cut(args, ",")
	addr, roundTrip, far := strings.Cut(rest, ",")
	ms, isNumber := parseNumber(roundTrip)
	if !ok || node == "" || far && !isNumber {
		return badAnswer(CommandRedirect, args)
	}
	return &Redirect{Node: node, Addr: addr, RoundTrip: time.Duration(ms) * time.Millisecond}
}

func parseRefusal(args string) error {
	code, detail, _ := strings.Cut(args, ",")
	n, ok := parseNumber(code)
	if !ok || n > math.MaxUint16 {
		return badAnswer(CommandError, args)
	}
	return &parley.Error{Code: parley.Code(n), Detail: detail}
}

func badAnswer(command, args string) error {
	return fmt.Errorf("%w: %s %q in answer to a hello", ErrMalformed, command, args)
}

// parseNumber parses an unsigned decimal number of up to 31 bits, and reports whether it is valid.
func parseNumber(s string) (uint32, bool) {
	if s == "" || s[0] < '0' || s[0] > '9' {
		return 0, false
	}
	n, err := strconv.ParseUint(s, 10, 31)
	return uint32(n), err == nil
}
