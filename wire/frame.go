package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/parley-chat/parley"
)

// DefaultMaxFrame is the default maximum number of bytes after the length of a frame.
const DefaultMaxFrame = 128 << 10

const (
	prefix   = 4 // bytes of the length
	minFrame = 2 // kind and id
	// maxRetained is the largest buffer that a FrameReader holds on to between frames.
	maxRetained = 32 << 10
)

// Kind is the type of a frame. The numbers are part of the protocol.
type Kind uint8

// From client to server.
const (
	KindDo     Kind = 1 // Request; answered by KindResult or KindError
	KindGet    Kind = 2 // Query; answered by KindResult or KindError
	KindWatch  Kind = 3 // User, After, Credit; answered by KindPush, and KindError at the end
	KindCredit Kind = 4 // Credit more messages for watch ID
	KindCancel Kind = 5 // ends watch ID; not answered
	KindCall   Kind = 6 // Method, Body (between nodes only); answered by KindReply or KindError
	KindLogin  Kind = 7 // Login; answered by KindResult or KindError
)

// From server to client.
const (
	KindResult   Kind = 16 // Result
	KindError    Kind = 17 // Err; with ID 0 it is about the connection
	KindPush     Kind = 18 // Messages
	KindReply    Kind = 19 // Body
	KindRedirect Kind = 20 // Node, Addr; ID 0
)

// Either way.
const (
	KindPing Kind = 32 // answered by KindPong with the same ID
	KindPong Kind = 33
)

// Frame is one frame of the framed protocol. Only the fields of its Kind are used.
type Frame struct {
	Kind     Kind
	ID       uint64
	Request  parley.Request
	Query    parley.Query
	User     string
	After    parley.MessageID
	Credit   uint64
	Result   parley.Result
	Err      *parley.Error
	Messages []parley.Message
	Node     string
	Addr     string
	Method   string
	Body     []byte
	Login    parley.Credentials // without Address
}

// Errors of [FrameReader.Read] and [AppendFrame].
var (
	// ErrTooLarge means that the length exceeds the limit. The reader cannot continue.
	ErrTooLarge = errors.New("frame too large")
	// ErrMalformed means that the frame does not have the fields of its kind. The connection
	// must be closed.
	ErrMalformed = errors.New("malformed frame")
	// ErrUnsupported means that this version does not know the kind of frame, the command or
	// query, or one of their fields. The Frame has its Kind and ID, and the next frame can be read.
	ErrUnsupported = errors.New("unsupported frame")
)

// FrameReader reads frames. It decodes a frame in the buffer of br if the frame fits.
type FrameReader struct {
	// Large is called before a frame of n bytes is read that does not fit into br. If it returns an
	// error, so does Read. nil: it is not called.
	Large func(n int) error

	br  Buffer
	max int
	len int    // of the previous frame
	buf []byte // for frames that do not fit into br
}

// NewFrameReader reads from br. max is the maximum number of bytes after the length of a
// frame; 0 means [DefaultMaxFrame].
func NewFrameReader(br Buffer, max int) *FrameReader {
	if max <= 0 {
		max = DefaultMaxFrame
	}
	return &FrameReader{br: br, max: max}
}

// Len returns the length of the previous frame.
func (r *FrameReader) Len() int { return r.len }

// Ready reports whether Read would return without waiting.
func (r *FrameReader) Ready() bool {
	have := r.br.Buffered()
	if have < prefix {
		return false
	}
	head, _ := r.br.Peek(prefix) // no error: it is there
	size := binary.BigEndian.Uint32(head)
	return uint64(size) <= uint64(have-prefix) || uint64(size) > uint64(r.max)
}

// Wait waits for the first byte of a frame. Read does so too, but its caller needs memory
// for the Frame in the meantime.
func (r *FrameReader) Wait() error {
	_, err := r.br.Peek(1)
	return err
}

// Read replaces f with the next frame. Later reads do not change the contents of f. io.EOF
// means that the stream ended between two frames.
func (r *FrameReader) Read(f *Frame) error {
	head, err := r.br.Peek(prefix)
	if err != nil {
		return cutShort(err, len(head) > 0)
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
	if prefix+n > r.br.Size() {
		return r.readLarge(f, n)
	}
	b, err := r.br.Peek(prefix + n)
	if err != nil {
		return cutShort(err, true)
	}
	err = parseFrame(f, b[prefix:])
	r.br.Discard(prefix + n) //nolint:errcheck // it has just been peeked
	return err
}

// readLarge reads a frame that does not fit into br. It allocates memory for the bytes that
// have arrived, not for those that the length promises.
func (r *FrameReader) readLarge(f *Frame, n int) error {
	if r.Large != nil {
		if err := r.Large(n); err != nil {
			return err
		}
	}
	r.br.Discard(prefix) //nolint:errcheck // it has just been peeked
	b := r.buf[:0]
	for len(b) < n {
		if len(b) == cap(b) {
			grown := make([]byte, len(b), min(n, max(4096, 2*cap(b))))
			copy(grown, b)
			b = grown
		}
		m, err := r.br.Read(b[len(b):min(cap(b), n)])
		b = b[:len(b)+m]
		if err != nil {
			return cutShort(err, true)
		}
	}
	r.buf = b
	if cap(b) > maxRetained {
		r.buf = nil
	}
	return parseFrame(f, b)
}

// cutShort turns io.EOF within a frame into io.ErrUnexpectedEOF.
func cutShort(err error, within bool) error {
	if err == io.EOF && within {
		return io.ErrUnexpectedEOF
	}
	return err
}

// AppendFrame appends a frame with its length. It returns dst unchanged and [ErrUnsupported] if
// the kind, command or query is unknown, or [ErrTooLarge] if a request has a list of more than 256
// elements. The caller checks the size against the limit of its connection.
func AppendFrame(dst []byte, f *Frame) ([]byte, error) {
	start := len(dst)
	b := begin(dst, f.Kind, f.ID)
	var err error
	switch f.Kind {
	case KindDo:
		b, err = appendRequest(b, &f.Request)
	case KindGet:
		b, err = appendQuery(b, f.Query)
	case KindWatch:
		b = binary.AppendUvarint(appendRaw(b, f.User), uint64(f.After))
		b = binary.AppendUvarint(b, f.Credit)
	case KindCredit:
		b = binary.AppendUvarint(b, f.Credit)
	case KindCancel, KindPing, KindPong:
	case KindCall:
		b = appendBytes(appendText(b, f.Method), f.Body)
	case KindLogin:
		b = appendRaw(appendRaw(appendRaw(b, f.Login.User), string(f.Login.Password)), string(f.Login.Token))
	case KindResult:
		b = appendResult(b, &f.Result)
	case KindError:
		if f.Err == nil {
			return dst, fmt.Errorf("%w: an error frame without an error", ErrUnsupported)
		}
		b = appendErr(b, f.Err)
	case KindPush:
		b = appendMessages(b, f.Messages)
	case KindReply:
		b = appendBytes(b, f.Body)
	case KindRedirect:
		b = appendText(appendText(b, f.Node), f.Addr)
	default:
		err = fmt.Errorf("%w: kind %d", ErrUnsupported, f.Kind)
	}
	if err != nil {
		return dst, err
	}
	if uint64(len(b)-start-prefix) > math.MaxUint32 {
		return dst, fmt.Errorf("%w: %d bytes", ErrTooLarge, len(b)-start-prefix)
	}
	return end(b, start), nil
}

// AppendDo is [AppendFrame] for a KindDo.
func AppendDo(dst []byte, id uint64, r *parley.Request) ([]byte, error) {
	b, err := appendRequest(begin(dst, KindDo, id), r)
	if err != nil {
		return dst, err
	}
	return end(b, len(dst)), nil
}

// AppendPush is [AppendFrame] for a KindPush.
func AppendPush(dst []byte, id uint64, ms []parley.Message) []byte {
	return end(appendMessages(begin(dst, KindPush, id), ms), len(dst))
}

// AppendResult is [AppendFrame] for a KindResult.
func AppendResult(dst []byte, id uint64, r *parley.Result) []byte {
	return end(appendResult(begin(dst, KindResult, id), r), len(dst))
}

// AppendError is [AppendFrame] for a KindError. If err has no code, the frame has
// CodeInterrupted.
func AppendError(dst []byte, id uint64, err error) []byte {
	var e *parley.Error
	if !errors.As(err, &e) {
		e = &parley.Error{Code: parley.CodeOf(err), Detail: err.Error()}
	}
	return end(appendErr(begin(dst, KindError, id), e), len(dst))
}

func begin(dst []byte, k Kind, id uint64) []byte {
	return binary.AppendUvarint(append(dst, 0, 0, 0, 0, byte(k)), id)
}

// end writes the length of the frame that starts at start.
func end(b []byte, start int) []byte {
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-prefix))
	return b
}

// parseFrame decodes the bytes after the length.
func parseFrame(f *Frame, b []byte) error {
	*f = Frame{Kind: Kind(b[0])}
	d := fields{b: b[1:]}
	f.ID = d.uvarint()
	known := true
	switch f.Kind {
	case KindDo:
		known = d.request(&f.Request)
	case KindGet:
		f.Query = d.query()
		known = f.Query != nil
	case KindWatch:
		f.User, f.After, f.Credit = d.raw(), d.messageID(), d.uvarint()
	case KindCredit:
		f.Credit = d.uvarint()
	case KindCancel, KindPing, KindPong:
	case KindCall:
		f.Method, f.Body = d.text(), d.bytes()
	case KindLogin:
		f.Login = parley.Credentials{User: d.raw(), Password: parley.Secret(d.raw()), Token: parley.Secret(d.raw())}
	case KindResult:
		d.result(&f.Result)
	case KindError:
		f.Err = d.err()
	case KindPush:
		f.Messages = d.messages()
	case KindReply:
		f.Body = d.bytes()
	case KindRedirect:
		f.Node, f.Addr = d.text(), d.text()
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
