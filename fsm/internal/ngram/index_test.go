package ngram

import (
	"math/rand/v2"
	"testing"
)

func randomText(rng *rand.Rand, length int) []byte {
	text := make([]byte, length)
	for i := range text {
		text[i] = 'a' + byte(rng.IntN(26))
	}
	return text
}

// passed returns the numbers in a span that the index does not exclude for a word.
func passed(x *Index, word string, within Span) map[uint64]bool {
	numbers, q := make(map[uint64]bool), NewQuery([]string{word})
	for end := within.To; end > within.From; {
		span := x.Previous(q, end)
		for n := max(span.From, within.From); n < span.To; n++ {
			numbers[n] = true
		}
		end = span.From
	}
	return numbers
}

func TestIndexMissesNoTextAndExcludesMostOthers(t *testing.T) {
	const first, kept, end, wordLen = 10, 700, 3000, 10
	for _, longest := range []int{50, 200, 5000} {
		var x Index
		rng, words, size := rand.New(rand.NewPCG(1, 1)), make(map[string]uint64), 0
		for n := uint64(first); n < end; n++ {
			text := randomText(rng, wordLen+rng.IntN(longest))
			x.Add(n, text, len(text))
			words[string(text[rng.IntN(len(text)-wordLen+1):][:wordLen])] = n
			size += len(text)
			if n%10 == 0 {
				edit, original := randomText(rng, wordLen), n-rng.Uint64N(n)
				x.Amend(original, edit)
				words[string(edit)] = original
			}
		}
		if ratio := float64(x.Size()) / float64(size); ratio < 0.25 || ratio > 0.4 {
			t.Errorf("texts of up to %d bytes: the index has %.2f of their size", longest, ratio)
		}
		x.DropBefore(kept)
		all := 0
		for word, n := range words {
			numbers := passed(&x, word, Span{kept, end})
			if n >= kept && !numbers[n] {
				t.Fatalf("texts of up to %d bytes: %q is not found in text %d", longest, word, n)
			}
			all += len(numbers)
		}
		if mean := all / len(words); mean > (end-kept)/100 {
			t.Errorf("texts of up to %d bytes: a search reads %d of them", longest, mean)
		}
	}
}

func TestTextsBeforeTheIndexAlwaysPass(t *testing.T) {
	var x Index
	x.Add(5, []byte("hello"), 5)
	if span := x.Previous(NewQuery([]string{"zeppelin"}), 6); span != (Span{0, 5}) {
		t.Errorf("got %v", span)
	}
}
