package ngram

import (
	"math/bits"
	"slices"
	"sort"
)

const (
	blockWords    = 16  // 64-bit words in the filter of a block
	blockBytes    = 448 // bytes of text in a block; more would make the index smaller, and searches slower
	maxBlockTexts = 32  // limits what a false positive costs among tiny texts
	maxShortText  = 512 // bytes; a longer text would saturate the filter of a block, so it gets its own
	segmentBlocks = 64  // one for each bit of a word
)

// segment has the filters of up to segmentBlocks consecutive blocks.
type segment struct {
	starts []uint64   // the number of the first text in each block
	long   []longText // sorted by number

	// While the segment grows, words has one filter after the other, which is compact and quick to write.
	// Once it is sliced, bit b of words[i] is bit i of the filter of block b, which is quick to search.
	words    []uint64
	isSliced bool
}

// longText is a text with a filter of its own, in proportion to its length.
type longText struct {
	number uint64
	filter filter
}

func (s *segment) addBlock(start uint64) {
	s.starts = append(s.starts, start)
	if len(s.words) == cap(s.words) { // append would not double it, and so overshoot the size of a full segment
		s.words = append(make([]uint64, 0, max(blockWords, 2*len(s.words))), s.words...)
	}
	s.words = s.words[:len(s.words)+blockWords]
}

// filterOf returns the filter of a block. The segment must not be sliced.
func (s *segment) filterOf(block int) filter { return s.words[block*blockWords:][:blockWords] }

func (s *segment) addToBlock(block int, folded []byte) {
	if !s.isSliced {
		s.filterOf(block).add(folded)
		return
	}
	added := make(filter, blockWords)
	added.add(folded)
	for i, word := range added {
		for ; word != 0; word &= word - 1 {
			s.words[64*i+bits.TrailingZeros64(word)] |= 1 << block
		}
	}
}

func (s *segment) addLong(number uint64, folded []byte, size int) {
	f := make(filter, size*blockWords/blockBytes)
	f.add(folded)
	s.long = append(s.long, longText{number, f})
}

func (s *segment) amend(number uint64, folded []byte) {
	if i := s.longBefore(number); i < len(s.long) && s.long[i].number == number {
		s.long[i].filter.add(folded)
	} else {
		s.addToBlock(s.blocksBefore(number+1)-1, folded)
	}
}

// blocksBefore returns how many blocks begin before a number.
func (s *segment) blocksBefore(number uint64) int {
	n, _ := slices.BinarySearch(s.starts, number)
	return n
}

// longBefore returns how many long texts precede a number.
func (s *segment) longBefore(number uint64) int {
	return sort.Search(len(s.long), func(i int) bool { return s.long[i].number >= number })
}

// slice converts a full segment to the bit-sliced layout.
func (s *segment) slice() {
	var matrices [blockWords][segmentBlocks]uint64
	for block := range segmentBlocks {
		for i, word := range s.filterOf(block) {
			matrices[i][block] = word
		}
	}
	for i := range matrices {
		transpose(&matrices[i])
		copy(s.words[64*i:], matrices[i][:])
	}
	s.isSliced = true
}

// transpose mirrors a matrix of 64 by 64 bits at its diagonal. It swaps the two quarters off the diagonal,
// and then does the same within all quarters at once, down to single bits.
func transpose(rows *[64]uint64) {
	lowHalves := uint64(1<<32 - 1)
	for half := 32; half > 0; half /= 2 {
		for top := 0; top < len(rows); top += 2 * half {
			for i := top; i < top+half; i++ {
				differing := (rows[i]>>half ^ rows[i+half]) & lowHalves
				rows[i] ^= differing << half
				rows[i+half] ^= differing
			}
		}
		lowHalves ^= lowHalves << (half / 2)
	}
}

// previous is [Index.Previous] within the segment. It returns the zero Span if nothing may match.
func (s *segment) previous(q Query, end uint64) (span Span) {
	if block := s.previousBlock(q, end); block >= 0 {
		span = Span{s.starts[block], end}
		if block+1 < len(s.starts) {
			span.To = min(end, s.starts[block+1])
		}
	}
	for _, text := range slices.Backward(s.long[s.longBefore(span.To):s.longBefore(end)]) {
		if text.filter.mayMatch(q) {
			return Span{text.number, text.number + 1}
		}
	}
	return span
}

// previousBlock returns the newest block that begins before end and may match, or -1.
func (s *segment) previousBlock(q Query, end uint64) int {
	if !s.isSliced {
		block := s.blocksBefore(end) - 1
		for block >= 0 && !s.filterOf(block).mayMatch(q) {
			block--
		}
		return block
	}
	matching := ^uint64(0)
	for _, p := range q {
		matching &= s.words[64*wordOf(p.selector, blockWords)+int(p.bit)]
		if matching == 0 {
			return -1
		}
	}
	return bits.Len64(matching&(1<<s.blocksBefore(end)-1)) - 1
}
