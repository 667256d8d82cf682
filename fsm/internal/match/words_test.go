package match

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestIsInAgreesWithContains(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	random := func(maxLen int) []byte {
		b := make([]byte, rng.IntN(maxLen+1))
		for i := range b {
			b[i] = "abc"[rng.IntN(3)]
		}
		return b
	}
	for range 100 {
		w := searchWord{folded: random(4)}
		for range 100 {
			if text := random(12); w.isIn(text) != bytes.Contains(text, w.folded) {
				t.Fatalf("isIn is wrong for %q in %q", w.folded, text)
			}
		}
	}
}
