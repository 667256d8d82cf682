package fsm

import (
	"encoding/binary"
	"hash/crc32"
)

// castagnoli is the table for CRC32C checksums.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendString appends a string, prefixed with its length as a varint.
func appendString[S string | []byte](dst []byte, s S) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	return append(dst, s...)
}

// uvarint is like binary.Uvarint, but accepts only the shortest encoding of a number. n is the
// number of bytes read, or 0 if b does not begin with a valid varint.
func uvarint(b []byte) (v uint64, n int) {
	if v, n = binary.Uvarint(b); n <= 0 || n > 1 && b[n-1] == 0 { // truncated, overflowing, or not the shortest encoding
		return 0, 0
	}
	return v, n
}

// reader decodes the hand-written binary formats of the log and the checkpoint. It accepts only the
// canonical encoding of each value. Errors are sticky: after the first one, bad is true and all
// reads return zero values. Returned strings share memory with the input.
type reader struct {
	s   string // the input that has not been read yet
	bad bool
}

func (r *reader) uvarint() uint64 {
	var v uint64
	for i := 0; i < len(r.s) && i < binary.MaxVarintLen64; i++ {
		c := r.s[i]
		v |= uint64(c&0x7f) << (7 * i)
		if c >= 0x80 {
			continue
		}
		if (c == 0 && i > 0) || (i == 9 && c > 1) { // not the shortest encoding, or over 64 bits
			break
		}
		r.s = r.s[i+1:]
		return v
	}
	r.fail()
	return 0
}

// uvarintAtMost reads a varint, and fails if it is greater than limit.
func (r *reader) uvarintAtMost(limit uint64) uint64 {
	v := r.uvarint()
	if v > limit {
		r.fail()
		return 0
	}
	return v
}

func appendBool(dst []byte, v bool) []byte {
	if v {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func (r *reader) bool() bool { return r.uvarintAtMost(1) == 1 }

func (r *reader) byte() byte {
	if len(r.s) == 0 {
		r.fail()
		return 0
	}
	b := r.s[0]
	r.s = r.s[1:]
	return b
}

func (r *reader) bytes(n uint64) string {
	if n > uint64(len(r.s)) {
		r.fail()
		return ""
	}
	b := r.s[:n]
	r.s = r.s[n:]
	return b
}

// string reads a length-prefixed string, and fails if it is longer than limit bytes.
func (r *reader) string(limit int) string { return r.bytes(r.uvarintAtMost(uint64(limit))) }

// int64 reads a number of eight bytes in big-endian order.
func (r *reader) int64() int64 {
	var v uint64
	for _, c := range []byte(r.bytes(8)) {
		v = v<<8 | uint64(c)
	}
	return int64(v)
}

func (r *reader) fail() { r.bad, r.s = true, "" }

// done reports whether the whole input was read without an error.
func (r *reader) done() bool { return !r.bad && r.s == "" }
