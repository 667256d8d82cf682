package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/parley-chat/parley/api/parley"
)

// DefaultMaxFrame is the default limit on the size of a frame in bytes, without its length prefix.
const DefaultMaxFrame = 128 << 10

const (
	prefixLen = 4 // size of a frame's big-endian length prefix, in bytes
	minFrame  = 2 // size of the smallest frame after that prefix: its kind and a one-byte ID
	// minLargeBuffer is the initial size of the buffer into which a FrameReader copies a large frame.
	minLargeBuffer = 4 << 10
	// maxRetained is the largest buffer that a FrameReader holds on to between frames.
	maxRetained = 32 << 10
)

// Kind is the type of a frame. The numbers are part of the protocol.
type Kind uint8

// Kinds of frames that a client sends.
const (
	KindDo     Kind = 1 // runs the command in Request; answered by KindResult or KindError
	KindGet    Kind = 2 // runs Query; answered by KindResult or KindError
	KindWatch  Kind = 3 // starts a watch; answered by any number of KindPush, and finally KindError
	KindCredit Kind = 4 // lets the watch with this ID push Credit more messages (flow control)
	KindCancel Kind = 5 // stops the watch with this ID; not answered
	KindCall   Kind = 6 // calls Method on another node; answered by KindReply or KindError
	KindLogin  Kind = 7 // logs the connection in; answered by KindResult or KindError
)

// Kinds of frames that a server sends.
const (
	KindResult   Kind = 16 // answers the request with this ID
	KindError    Kind = 17 // fails the request with this ID; ID 0 concerns the whole connection
	KindPush     Kind = 18 // delivers Messages to the watch with this ID
	KindReply    Kind = 19 // answers the KindCall with this ID
	KindRedirect Kind = 20 // tells the client which node leads; always has ID 0
)

// Kinds of frames that both sides send, as a keepalive.
const (
	KindPing Kind = 32 // answered by KindPong with the same ID
	KindPong Kind = 33
)

// Frame is one frame of the framed protocol. Besides Kind and ID, each kind uses only the fields
// that name it.
type Frame struct {
	Kind     Kind
	ID       uint64             // matches an answer to its request
	Request  parley.Request     // KindDo: the command
	Query    parley.Query       // KindGet: the query
	Stale    bool               // KindGet, KindLogin: a stale answer is allowed; see [parley.WithStale]
	User     string             // KindWatch: whose messages to watch
	After    parley.MessageID   // KindWatch: the watch begins after this message
	Events   bool               // KindWatch: the watch also pushes events
	Resumed  bool               // KindWatch with Events: see [parley.WithResumed]
	Credit   uint64             // KindWatch, KindCredit: how many more messages the server may push
	Result   parley.Result      // KindResult: the answer
	Err      *parley.Error      // KindError: what failed
	Messages []parley.Message   // KindPush: the new messages
	Node     string             // KindRedirect: the leader's node ID
	Addr     string             // KindRedirect: the leader's address for clients
	Method   string             // KindCall: the name of the procedure
	Body     []byte             // KindCall, KindReply: the procedure's argument or result
	Login    parley.Credentials // KindLogin: the credentials; their Address is not sent
}

// Errors of [FrameReader.Read] and [AppendFrame].
var (
	// ErrTooLarge means that a frame exceeds the size limit. A reader cannot continue after it.
	ErrTooLarge = errors.New("frame too large")
	// ErrMalformed means that the frame does not have the fields of its kind. The connection
	// must be closed.
	ErrMalformed = errors.New("malformed frame")
	// ErrUnsupported means that this version does not know the kind of frame, the command or
	// query, or one of their fields. The Frame has its Kind and ID, and the next frame can be read.
	ErrUnsupported = errors.New("unsupported frame")
)

// FrameReader reads frames from a buffered stream. It decodes a frame in place if it fits into the
// stream's buffer, and otherwise copies it first.
type FrameReader struct {
	// Large, if not nil, is called with the size of a frame that does not fit into the stream's
	// buffer, before memory is allocated for it. If it returns an error, Read returns that error.
	Large func(n int) error

	br  Buffer
	max int    // limit on the size of a frame, in bytes
	len int    // size of the frame that was read last
	buf []byte // reused for frames that do not fit into the stream's buffer
}

// NewFrameReader returns a FrameReader that reads from br. max limits the size of a frame in bytes,
// without its length prefix; 0 means [DefaultMaxFrame].
func NewFrameReader(br Buffer, max int) *FrameReader {
	if max <= 0 {
		max = DefaultMaxFrame
	}
	return &FrameReader{br: br, max: max}
}

// Len returns the size of the frame that was read last, without its length prefix.
func (r *FrameReader) Len() int { return r.len }

// Ready reports whether Read would return without blocking.
func (r *FrameReader) Ready() bool {
	have := r.br.Buffered()
	if have < prefixLen {
		return false
	}
	head, _ := r.br.Peek(prefixLen) // cannot fail, because the bytes are buffered
	size := binary.BigEndian.Uint32(head)
	return uint64(size) <= uint64(have-prefixLen) || uint64(size) > uint64(r.max)
}

// Wait blocks until the first byte of the next frame has arrived. Calling it before Read lets an
// idle connection wait without holding memory for a Frame.
func (r *FrameReader) Wait() error {
	_, err := r.br.Peek(1)
	return err
}

// Read decodes the next frame into f. The result shares no memory with the reader's buffers. Read
// returns io.EOF if the stream ends between two frames, and io.ErrUnexpectedEOF if within one.
func (r *FrameReader) Read(f *Frame) error {
	head, err := r.br.Peek(prefixLen)
	if err != nil {
		return unexpectedEOF(err, len(head) > 0)
	}
	size := binary.BigEndian.Uint32(head)
	switch {
	case uint64(size) > uint64(r.max):
		return fmt.Errorf("%w: %d bytes, limit %d", ErrTooLarge, size, r.max)
	case size < minFrame:
		return fmt.Errorf("%w: %d bytes, at least %d", ErrMalformed, size, minFrame)
	}
	n := int(size)
	r.len = n
	if prefixLen+n > r.br.Size() {
		return r.readLarge(f, n)
	}
	b, err := r.br.Peek(prefixLen + n)
	if err != nil {
		return unexpectedEOF(err, true)
	}
	err = parseFrame(f, b[prefixLen:])
	_, _ = r.br.Discard(prefixLen + n) // it has just been peeked
	return err
}

// readLarge reads a frame that does not fit into the stream's buffer. It grows its own buffer only
// as bytes arrive, so that a peer cannot make it allocate much by announcing a large length.
func (r *FrameReader) readLarge(f *Frame, n int) error {
	if r.Large != nil {
		if err := r.Large(n); err != nil {
			return err
		}
	}
	_, _ = r.br.Discard(prefixLen) // it has just been peeked
	b := r.buf[:0]
	for len(b) < n {
		if len(b) == cap(b) {
			grown := make([]byte, len(b), min(n, max(minLargeBuffer, 2*cap(b))))
			copy(grown, b)
			b = grown
		}
		m, err := r.br.Read(b[len(b):min(cap(b), n)])
		b = b[:len(b)+m]
		if err != nil {
			return unexpectedEOF(err, true)
		}
	}
	r.buf = b
	if cap(b) > maxRetained {
		r.buf = nil
	}
	return parseFrame(f, b)
}

// unexpectedEOF turns io.EOF into io.ErrUnexpectedEOF if the stream has ended within a frame.
func unexpectedEOF(err error, within bool) error {
	if err == io.EOF && within {
		return io.ErrUnexpectedEOF
	}
	return err
}

// AppendFrame appends an encoded frame. It returns dst unchanged and [ErrUnsupported] if
// the kind, command or query is unknown, or [ErrTooLarge] if a request has a list of more than 256
// elements. The caller checks the size against the limit of its connection.
func AppendFrame(dst []byte, f *Frame) ([]byte, error) {
	start := len(dst)
	b := beginFrame(dst, f.Kind, f.ID)
	var err error
	switch f.Kind {
	case KindDo:
		b, err = appendRequest(b, &f.Request)
	case KindGet:
		if f.Stale {
			b = append(b, numberStale)
		}
		b, err = appendQuery(b, f.Query)
	case KindWatch:
		b = appendRaw(b, f.User)
		b = binary.AppendUvarint(b, uint64(f.After))
		b = binary.AppendUvarint(b, f.Credit)
		if f.Events {
			b = appendBool(b, f.Resumed)
		}
	case KindCredit:
		b = binary.AppendUvarint(b, f.Credit)
	case KindCancel, KindPing, KindPong:
	case KindCall:
		b = appendText(b, f.Method)
		b = appendBytes(b, f.Body)
	case KindLogin:
		b = appendRaw(b, f.Login.User)
		b = appendRaw(b, string(f.Login.Password))
		b = appendRaw(b, string(f.Login.Token))
		if f.Stale {
			b = append(b, numberStale)
		}
	case KindResult:
		b = appendResult(b, &f.Result)
	case KindError:
		if f.Err == nil {
			return dst, fmt.Errorf("%w: an error frame without an error", ErrUnsupported)
		}
		b = appendErr(b, f.Err)
	case KindPush:
		b = appendEvents(appendMessages(b, f.Messages), f.Messages)
	case KindReply:
		b = appendBytes(b, f.Body)
	case KindRedirect:
		b = appendText(b, f.Node)
		b = appendText(b, f.Addr)
	default:
		err = fmt.Errorf("%w: kind %d", ErrUnsupported, f.Kind)
	}
	if err != nil {
		return dst, err
	}
	if uint64(len(b)-start-prefixLen) > math.MaxUint32 {
		return dst, fmt.Errorf("%w: %d bytes", ErrTooLarge, len(b)-start-prefixLen)
	}
	return endFrame(b, start), nil
}

// AppendDo appends a KindDo frame, like [AppendFrame] but without the need for a Frame.
func AppendDo(dst []byte, id uint64, r *parley.Request) ([]byte, error) {
	b, err := appendRequest(beginFrame(dst, KindDo, id), r)
	if err != nil {
		return dst, err
	}
	return endFrame(b, len(dst)), nil
}

// AppendPush appends a KindPush frame, like [AppendFrame] but without the need for a Frame.
func AppendPush(dst []byte, id uint64, ms []parley.Message) []byte {
	b := appendMessages(beginFrame(dst, KindPush, id), ms)
	return endFrame(appendEvents(b, ms), len(dst))
}

// AppendResult appends a KindResult frame, like [AppendFrame] but without the need for a Frame.
func AppendResult(dst []byte, id uint64, r *parley.Result) []byte {
	return endFrame(appendResult(beginFrame(dst, KindResult, id), r), len(dst))
}

// AppendError appends a KindError frame for any error. One that has no [parley.Code] is sent with
// CodeInterrupted.
func AppendError(dst []byte, id uint64, err error) []byte {
	var e *parley.Error
	if !errors.As(err, &e) {
		e = &parley.Error{Code: parley.CodeOf(err), Detail: err.Error()}
	}
	return endFrame(appendErr(beginFrame(dst, KindError, id), e), len(dst))
}

// beginFrame appends the start of a frame: a placeholder for its length prefix, its kind and its ID.
func beginFrame(dst []byte, k Kind, id uint64) []byte {
	return binary.AppendUvarint(append(dst, 0, 0, 0, 0, byte(k)), id)
}

// endFrame fills in the length prefix of the frame that begins at offset start and extends to the end of b.
func endFrame(b []byte, start int) []byte {
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-prefixLen))
	return b
}

// parseFrame decodes a frame, without its length prefix, into f.
func parseFrame(f *Frame, b []byte) error {
	*f = Frame{Kind: Kind(b[0])}
	d := fields{b: b[1:]}
	f.ID = d.uvarint()
	known := true
	switch f.Kind {
	case KindDo:
		known = d.request(&f.Request)
	case KindGet:
		f.Stale = d.stale()
		f.Query = d.query()
		known = f.Query != nil
	case KindWatch:
		f.User = d.raw()
		f.After = d.messageID()
		f.Credit = d.uvarint()
		f.Events = len(d.b) > 0
		f.Resumed = f.Events && d.bool()
	case KindCredit:
		f.Credit = d.uvarint()
	case KindCancel, KindPing, KindPong:
	case KindCall:
		f.Method = d.text()
		f.Body = d.bytes()
	case KindLogin:
		f.Login.User = d.raw()
		f.Login.Password = parley.Secret(d.raw())
		f.Login.Token = parley.Secret(d.raw())
		f.Stale = d.stale()
	case KindResult:
		d.result(&f.Result)
	case KindError:
		f.Err = d.err()
	case KindPush:
		f.Messages = d.messages()
		d.events(f.Messages)
	case KindReply:
		f.Body = d.bytes()
	case KindRedirect:
		f.Node = d.text()
		f.Addr = d.text()
	default:
		known = false
	}
	switch {
	case d.bad != "":
		return fmt.Errorf("%w: kind %d: %s", ErrMalformed, f.Kind, d.bad)
	case !known:
		return fmt.Errorf("%w: kind %d", ErrUnsupported, f.Kind)
	case len(d.b) != 0:
		return fmt.Errorf("%w: kind %d: %d bytes left over", ErrMalformed, f.Kind, len(d.b))
	}
	return nil
}
