package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// TestRecentMail compares recentMail with a map under random additions and removals, and checks that
// it frees its blocks once all messages are removed.
func TestRecentMail(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(9, 10))
	var r recentMail
	want := make(map[uint64]message)
	var order []uint64 // the keys of want, in order
	pos := uint64(1 << 16)
	for step := range 1500 {
		for range rng.IntN(20) {
			pos += 1 + rng.Uint64N(3)
			size := rng.IntN(400)
			if rng.IntN(200) == 0 || len(order) == 0 { // an oversized message, also when only the spare block is left
				size = mailBlockBytes + rng.IntN(mailBlockBytes)
			}
			text := strings.Repeat(fmt.Sprint(step%10), size)
			h := messageHeader{box: 1, number: pos, time: int64(step), end: pos, senderLen: uint8(min(size/2, maxName))}
			m := message{h, text}
			r.add(pos, m.messageHeader, text)
			want[pos], order = m, append(order, pos)
		}
		n := rng.IntN(12) // how many to remove, mostly from the front
		if step%300 == 299 {
			n = len(order)
		}
		for range min(n, len(order)) {
			i := rng.IntN(len(order)) * rng.IntN(2) * (step % 3 / 2)
			r.remove(order[i])
			r.remove(order[i]) // removing it again must be harmless
			delete(want, order[i])
			order = slices.Delete(order, i, i+1)
		}
		if len(order) == 0 && (r.bytes != 0 || len(r.blocks) > 0) {
			t.Fatalf("%d bytes in %d pieces for no mail", r.bytes, len(r.blocks))
		}
		if step%10 == 0 {
			checkRecentMail(t, &r, want, order, pos)
		}
	}
}

func checkRecentMail(t *testing.T, r *recentMail, want map[uint64]message, order []uint64, last uint64) {
	t.Helper()
	for pos := max(last, 20_000) - 20_000; pos < last+3; pos++ {
		value := r.find(pos)
		w, ok := want[pos]
		if !ok {
			if value != nil {
				t.Fatalf("there is a message at %d", pos)
			}
			continue
		}
		h, text, err := openRecent(value)
		if err != nil || h != w.messageHeader || string(text) != w.text {
			t.Fatalf("message at %d is %+v %q, want %+v", pos, h, text, w)
		}
	}
	var got []uint64
	bytes := int64(0)
	r.all(func(pos uint64, value []byte) {
		got = append(got, pos)
		bytes += int64(len(value)) + costRef
		if !slices.Equal(value, r.find(pos)) {
			t.Fatalf("message at %d is not what is found there", pos)
		}
	})
	if !slices.Equal(got, order) {
		t.Fatalf("messages at %v, want %v", got, order)
	}
	if r.bytes < bytes {
		t.Fatalf("%d bytes of memory for %d of messages", r.bytes, bytes)
	}
}
