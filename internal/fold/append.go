package fold

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

const (
	wordLen   = 8 // bytes that the fast path reads or writes at once
	maxGrowth = 4 // the fast path writes at most this many bytes for each that it reads
)

// String returns the folded form of a text.
func String(text string) string { return string(Append(nil, []byte(text))) }

// Append appends the folded form of a UTF-8 text to dst, and may overwrite dst's spare capacity. A
// run of spaces, or of dashes, becomes one: lines are wrapped anywhere, and phones replace -- by a dash.
//
// A search calls it for millions of texts in a second. It allocates only if dst must grow, for a
// character that it has not seen before, and for a letter such as й that is stored in two parts.
func Append(dst, text []byte) []byte {
	for {
		dst = slices.Grow(dst, maxGrowth*len(text)+wordLen)
		read, written := foldSimple(dst[:cap(dst)], len(dst), text)
		dst, text = dst[:written], text[read:]
		if len(text) == 0 {
			return dst
		}
		r, size := utf8.DecodeRune(text)
		dst, text = appendRune(dst, r), text[size:]
	}
}

// appendRune appends the folded form of any character.
func appendRune(dst []byte, r rune) []byte {
	switch e := lookup(r); {
	case e&long != 0:
		folded, _ := longEntries.Load(r)
		return append(dst, folded.(string)...)
	case e&isMark != 0:
		return appendMark(dst, r)
	case e&collapses != 0 && byte(e) == lastByte(dst):
		return dst
	default:
		return e.appendTo(dst)
	}
}

// appendMark composes a mark with the last character of dst if they form a letter, as и and U+0306
// form й. Otherwise it appends the mark's folded form.
func appendMark(dst []byte, mark rune) []byte {
	base, size := utf8.DecodeLastRune(dst)
	if lookup(base)&takesMarks != 0 {
		if composed := []rune(norm.NFKC.String(string([]rune{base, mark}))); len(composed) == 1 {
			return lookup(composed[0]).appendTo(dst[:len(dst)-size])
		}
	}
	return lookup(mark).appendTo(dst)
}

// foldSimple is the fast path of Append. It writes to dst from index n on, until the text ends or a
// character needs appendRune, and returns the indexes that it has reached in text and in dst. It
// always writes a whole word, of which only a part may count. All its calls are inlined, so that its
// variables stay in registers: that is why it decodes UTF-8 itself.
func foldSimple(dst []byte, n int, text []byte) (read, written int) {
	i := 0
	for i < len(text) {
		var r rune
		var size int
		switch b := text[i]; {
		case b < utf8.RuneSelf:
			word, previous := loadWord(text, i), lastByte(dst[:n])
			if isSpaceBeforeNonASCII(word) && previous != ' ' { // between the words of other scripts
				dst[n] = ' '
				i, n = i+1, n+1
				continue
			}
			binary.LittleEndian.PutUint64(dst[n:n+wordLen], toLower(word))
			switch stops := notPlain(word, previous); {
			case stops == 0:
				i, n = i+wordLen, n+wordLen
			case byte(stops) == 0:
				plain := bits.TrailingZeros64(stops) / 8
				i, n = i+plain, n+plain
			default:
				return i, n
			}
			continue
		case b < 0xe0 && i+1 < len(text):
			r, size = rune(b&0x1f)<<6|rune(text[i+1]&0x3f), 2
		case b < 0xf0 && i+2 < len(text):
			r, size = rune(b&0x0f)<<12|rune(text[i+1]&0x3f)<<6|rune(text[i+2]&0x3f), 3
		default:
			return i, n
		}
		e := entry(table[r].Load())
		if e&simple == 0 {
			return i, n
		}
		binary.LittleEndian.PutUint64(dst[n:n+wordLen], uint64(e))
		i, n = i+size, n+e.len()
	}
	return i, n
}

// lastByte returns the last byte of b, or 0 if b is empty.
func lastByte(b []byte) byte {
	if len(b) == 0 {
		return 0
	}
	return b[len(b)-1]
}

// The functions below treat eight bytes of text as one word (SWAR), the first in the lowest byte.
const (
	eachByte = 0x0101010101010101
	highBits = 0x8080808080808080
)

// loadWord returns the bytes from text[i] on, filled up with zeros. It returns only one byte of a
// text that is shorter than a word.
func loadWord(text []byte, i int) uint64 {
	if len(text) < wordLen {
		return uint64(text[i])
	}
	at := min(i, len(text)-wordLen)
	return binary.LittleEndian.Uint64(text[at:]) >> (8 * uint(i-at))
}

func isSpaceBeforeNonASCII(word uint64) bool { return word&0x80ff == 0x8000|' ' }

// below returns the high bit of each byte that is less than limit, which is at most 0x80.
func below(word uint64, limit byte) uint64 {
	return ^((word | highBits) - eachByte*uint64(limit)) &^ word & highBits
}

// notPlain returns the high bit of each byte that may need more than toLower: what is not ASCII,
// control characters, and a repetition of a character from space to dash. previous precedes the word.
func notPlain(word uint64, previous byte) uint64 {
	repeated := below(word^(word<<8|uint64(previous)), 1)
	return word&highBits | below(word, ' ') | repeated&below(word, '-'+1)
}

func toLower(word uint64) uint64 { return word | (below(word, 'Z'+1)&^below(word, 'A'))>>2 }
