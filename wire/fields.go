package wire

import (
	"encoding/binary"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// Frames have two kinds of length-prefixed strings. Text from a server is always valid UTF-8, which
// appendText ensures and fields.text checks. Strings in a request may have any bytes (appendRaw,
// fields.raw), so that the service can refuse invalid ones without the connection being closed.

func appendRaw(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendText(b []byte, s string) []byte {
	if !utf8.ValidString(s) {
		s = strings.ToValidUTF8(s, "\uFFFD")
	}
	return appendRaw(b, s)
}

func appendBytes(b, s []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// appendTime appends a time as Unix nanoseconds in a varint, with 0 for the zero time. Any other
// time is clamped to the range that this can represent, the years 1970 to 2262.
func appendTime(b []byte, t time.Time) []byte {
	var n uint64
	switch s := t.Unix(); {
	case s > 0 && s < math.MaxInt64/int64(time.Second): // the usual case needs no clamping
		n = uint64(t.UnixNano())
	case !t.IsZero():
		n = uint64(codec.ClampTime(t).UnixNano())
	}
	return binary.AppendUvarint(b, n)
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// fields is a cursor that decodes the fields of one frame in order. Its error is sticky: after the
// first one, bad describes it and every further field reads as zero, so callers check only once.
type fields struct {
	b   []byte
	bad string
}

func (d *fields) fail(why string) {
	if d.bad == "" {
		d.bad = why
	}
	d.b = nil
}

func (d *fields) byte() byte {
	if len(d.b) == 0 {
		d.fail("ends too early")
		return 0
	}
	v := d.b[0]
	d.b = d.b[1:]
	return v
}

func (d *fields) bool() bool {
	v := d.byte()
	if v > 1 {
		d.fail("a boolean that is neither 0 nor 1")
	}
	return v == 1
}

// uvarint reads a varint. It rejects any encoding but the shortest, so each number has only one.
func (d *fields) uvarint() uint64 {
	if len(d.b) > 0 && d.b[0] < 0x80 { // fast path for a single byte
		v := d.b[0]
		d.b = d.b[1:]
		return uint64(v)
	}
	v, n := binary.Uvarint(d.b)
	switch {
	case n == 0:
		d.fail("ends too early")
		return 0
	case n < 0:
		d.fail("a number beyond 64 bits")
		return 0
	case d.b[n-1] == 0:
		d.fail("a number that is not in its shortest form")
		return 0
	}
	d.b = d.b[n:]
	return v
}

// slice reads a length-prefixed byte string. The result aliases the frame's buffer, so the caller
// must copy it.
func (d *fields) slice() []byte {
	n := d.uvarint()
	if n > uint64(len(d.b)) {
		d.fail("a length beyond the end of the frame")
		return nil
	}
	v := d.b[:n]
	d.b = d.b[n:]
	return v
}

func (d *fields) raw() string { return string(d.slice()) }

func (d *fields) text() string { return string(d.valid(d.slice())) }

func (d *fields) valid(v []byte) []byte {
	if !utf8.Valid(v) {
		d.fail("text that is not valid UTF-8")
		return nil
	}
	return v
}

func (d *fields) bytes() []byte { return append([]byte(nil), d.slice()...) }

func (d *fields) messageID() parley.MessageID { return parley.MessageID(d.uvarint()) }

func (d *fields) time() time.Time {
	switch n := d.uvarint(); {
	case n == 0:
		return time.Time{}
	case n > math.MaxInt64:
		d.fail("a time beyond the year 2262")
		return time.Time{}
	default:
		return time.Unix(0, int64(n)).UTC()
	}
}

// count reads the length of a list whose items have at least size bytes each. It rejects a length
// that the rest of the frame cannot hold, so that a peer cannot cause a huge allocation.
func (d *fields) count(size int) int {
	n := d.uvarint()
	if n > uint64(len(d.b)/size) {
		d.fail("a count beyond the end of the frame")
		return 0
	}
	return int(n)
}

func (d *fields) code() parley.Code {
	c := d.uvarint()
	if c > math.MaxUint16 {
		d.fail("a code beyond 65535")
	}
	return parley.Code(c)
}

func (d *fields) session() (id parley.SessionID) {
	if len(d.b) < len(id) {
		d.fail("ends too early")
		return id
	}
	copy(id[:], d.b)
	d.b = d.b[len(id):]
	return id
}

// rest consumes and returns all remaining bytes. The result aliases the frame's buffer.
func (d *fields) rest() []byte {
	rest := d.b
	d.b = nil
	return rest
}
