package ngram

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/parley-chat/parley/fsm/internal/match"
	"github.com/parley-chat/parley/internal/fold"
)

// filter is a Bloom filter of the 3-grams and 4-grams in some texts, with one bit for each. A 4-gram uses
// the same word of the filter as the 3-gram with which it ends, so that a byte of text costs only one write.
type filter []uint64

// window holds up to four bytes of a text, the newest in the lowest bits. None of them is zero.
// Its methods compare by the sign of a difference, because a branch would be mispredicted in every word.
type window uint32

// push moves the window by one byte. A space or a control character empties it: n-grams across words
// would double the bits in a filter, and cause several times as many false positives.
func (w window) push(b byte) window {
	keep := window((' ' - int32(b)) >> 31) // all ones if b is greater than a space
	return (w<<8 | window(b)) & keep
}

// hash returns the value that selects a word of a filter, and the bits in that word for the window's 3-gram
// and 4-gram, as far as it has them. It uses Fibonacci hashing.
func (w window) hash() (selector uint32, mask uint64) {
	const multiplier = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	three, four := uint64(w<<8)*multiplier, uint64(w)*multiplier
	return uint32(three >> 26), w.holds(3)<<(three>>58) | w.holds(4)<<(four>>58)
}

// holds returns 1 if the window has at least n bytes, and otherwise 0.
func (w window) holds(n uint) uint64 { return (1<<(8*n-8) - 1 - uint64(w)) >> 63 }

// wordOf maps a selector to one of n words, without a division.
func wordOf(selector uint32, n int) int { return int(uint64(selector) * uint64(n) >> 32) }

// skipped has the bytes that n-grams leave out, in texts and in queries alike. A phrase matches across markup.
// The first byte of a two-byte character hardly varies, and would halve the letters in a Russian n-gram.
var skipped = func() (table [256]bool) {
	for _, b := range []byte(match.MarkupMarks) {
		table[b] = true
	}
	for b := 0xc0; b < 0xe0; b++ {
		table[b] = true
	}
	return table
}()

func (f filter) add(folded []byte) {
	var w window
	for _, b := range folded {
		if !skipped[b] {
			w = w.push(b)
			selector, mask := w.hash()
			f[wordOf(selector, len(f))] |= mask
		}
	}
}

func (f filter) mayMatch(q Query) bool {
	for _, p := range q {
		if f[wordOf(p.selector, len(f))]>>p.bit&1 == 0 {
			return false
		}
	}
	return true
}

// Query has the bits that a filter must have if one of its texts contains all words of a search.
// Words of one or two letters have none, so they exclude nothing.
type Query []probe

// probe locates the bit of an n-gram in a filter of any size.
type probe struct {
	selector uint32
	bit      uint8
}

// maxProbes limits the work for each filter. More bits would exclude hardly any further text.
const maxProbes = 64

// Separator may join the parts of a text, such as its body and a file name. No n-gram spans it.
const Separator = 0

// NewQuery returns the query for the words and phrases of a search, as [match.NewWords] takes them.
func NewQuery(words []string) (q Query) {
	for _, word := range words {
		q = appendProbes(q, fold.Append(nil, []byte(word)))
	}
	// The order of the hashes mixes the words, so that all of them remain if the query is cut.
	slices.SortFunc(q, func(a, b probe) int { return cmp.Compare(a.selector, b.selector) })
	return q[:min(len(q), maxProbes)]
}

func appendProbes(q Query, folded []byte) Query {
	var w window
	for _, b := range folded {
		if skipped[b] {
			continue
		}
		w = w.push(b)
		for selector, mask := w.hash(); mask != 0; mask &= mask - 1 {
			q = append(q, probe{selector, uint8(bits.TrailingZeros64(mask))})
		}
	}
	return q
}
