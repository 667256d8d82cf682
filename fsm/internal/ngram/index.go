// Package ngram tells which texts of a sequence may contain some substrings. It is a bit-sliced signature
// file: a few consecutive texts, called a block, share a Bloom filter of their n-grams, and 64 filters are
// stored so that one read tests a bit in all of them. It has false positives, but no false negatives, and
// needs about a third of the size of the texts. See ADR 147.
package ngram

import (
	"slices"
	"sort"
)

// Index covers a sequence of numbered texts, which must have been folded by package fold. Its zero value
// is empty. Reads may run concurrently with each other, but not with a change.
type Index struct {
	segments []segment // oldest first; all but the last are full
	filled   int       // bytes of text in the newest block
}

// Span is the numbers from From up to, but not including, To.
type Span struct{ From, To uint64 }

// Add adds a text, whose number must be the greatest so far. Folding can make a text many times longer,
// so the text gets memory for at most maxSize bytes. If it is longer, it has more false positives.
func (x *Index) Add(number uint64, folded []byte, maxSize int) {
	size := min(len(folded), maxSize)
	isLong, inBlock := size > maxShortText, size
	if isLong {
		inBlock = 0
	}
	if !x.fitsNewestBlock(number, inBlock) {
		x.addBlock(number)
	}
	x.filled += inBlock
	s := x.newest()
	if isLong {
		s.addLong(number, folded, size)
	} else {
		s.addToBlock(len(s.starts)-1, folded)
	}
}

func (x *Index) newest() *segment { return &x.segments[len(x.segments)-1] }

// fitsNewestBlock accepts a text if half of it fits, so that blocks have blockBytes on average.
func (x *Index) fitsNewestBlock(number uint64, size int) bool {
	if len(x.segments) == 0 {
		return false
	}
	starts := x.newest().starts
	return x.filled+size/2 <= blockBytes && number < starts[len(starts)-1]+maxBlockTexts
}

func (x *Index) addBlock(start uint64) {
	switch {
	case len(x.segments) == 0:
		x.segments = []segment{{}}
	case len(x.newest().starts) == segmentBlocks:
		x.newest().slice()
		x.segments = append(x.segments, segment{})
	}
	x.newest().addBlock(start)
	x.filled = 0
}

// Amend makes an earlier text also match whatever another version of it contains.
func (x *Index) Amend(number uint64, folded []byte) {
	if n := x.segmentsBefore(number + 1); n > 0 {
		x.segments[n-1].amend(number, folded)
	}
}

// segmentsBefore returns how many segments begin before a number.
func (x *Index) segmentsBefore(number uint64) int {
	return sort.Search(len(x.segments), func(i int) bool { return x.segments[i].starts[0] >= number })
}

// Previous returns the newest span of texts before the number end that may match a query. Nothing is known
// about the texts that precede the index, so the last span has all of them, and begins at 0. end must be at
// most one more than the number of the newest text.
func (x *Index) Previous(q Query, end uint64) Span {
	for i := x.segmentsBefore(end) - 1; i >= 0; i-- {
		s := &x.segments[i]
		if span := s.previous(q, end); span != (Span{}) {
			return span
		}
		end = s.starts[0]
	}
	return Span{0, end}
}

// DropBefore frees the memory of the texts before a number, except for at most one segment of 9 KB.
func (x *Index) DropBefore(number uint64) {
	if n := x.segmentsBefore(number + 1); n > 0 {
		x.segments = slices.Delete(x.segments, 0, n-1)
		oldest := &x.segments[0]
		oldest.long = slices.Delete(oldest.long, 0, oldest.longBefore(number))
	}
}

// Size returns the bytes of memory that the index holds.
func (x *Index) Size() int {
	const indexSize, segmentSize, longTextSize = 32, 80, 32 // of the structs, on a 64-bit machine
	size := indexSize + segmentSize*cap(x.segments)
	for _, s := range x.segments {
		size += 8*(cap(s.starts)+cap(s.words)) + longTextSize*cap(s.long)
		for _, text := range s.long {
			size += 8 * cap(text.filter)
		}
	}
	return size
}
