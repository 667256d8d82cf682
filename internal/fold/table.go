package fold

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"unicode"
)

// entry is the folded form of a character. Its low seven bytes have the UTF-8, the first in the
// lowest byte. Its high byte has the length and the flags.
type entry uint64

const (
	maxEntryLen = 7
	lengthShift = 56

	simple     entry = 1 << 59 // none of long, collapses and isMark; so only a gap in the table is 0
	long       entry = 1 << 60 // the text does not fit, and is in longEntries
	collapses  entry = 1 << 61 // a space or a dash
	isMark     entry = 1 << 62 // can form a letter with the character before it
	takesMarks entry = 1 << 63 // see keepsMarks
)

// The table memoizes [foldRune]. To fill it in advance would delay the first search. Its 8.5 MiB are
// only address space until a text has characters in them.
var (
	table       [unicode.MaxRune + 1]atomic.Uint64 // entries
	longEntries sync.Map                           // from rune to string
)

func lookup(r rune) entry {
	if e := table[r].Load(); e != 0 {
		return entry(e)
	}
	return addEntry(r)
}

// addEntry computes the entry of a character, and stores it in the table.
func addEntry(r rune) entry {
	folded := foldRune(r)
	var b [8]byte
	b[maxEntryLen] = byte(copy(b[:maxEntryLen], folded))
	e := entry(binary.LittleEndian.Uint64(b[:]))
	switch {
	case len(folded) > maxEntryLen:
		longEntries.Store(r, folded)
		e |= long
	case folded == " " || folded == "-":
		e |= collapses
	case unicode.Is(composingMarks, r):
		e |= isMark
	case keepsMarks(r):
		e |= simple | takesMarks
	default:
		e |= simple
	}
	table[r].Store(uint64(e))
	return e
}

func (e entry) len() int { return int(e >> lengthShift & maxEntryLen) }

func (e entry) appendTo(dst []byte) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(e))[:len(dst)+e.len()]
}
