package fair

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestSemaphoreServesTheLeastFirst: an address that holds nothing is served before one that holds a lot,
// and one address can take everything while nobody else wants any.
func TestSemaphoreServesTheLeastFirst(t *testing.T) {
	s := NewSemaphore(4, "slots")
	for range 4 {
		if !s.TryAcquire("greedy", 1) {
			t.Fatal("one address cannot have all")
		}
	}
	var served []string
	for _, who := range []string{"greedy", "greedy", "sparse", "large"} {
		n := int64(1)
		if who == "large" {
			n = 3
		}
		s.enqueue(who, n, func() { served = append(served, who) })
	}
	if s.TryAcquire("late", 1) {
		t.Error("late comes before those who wait")
	}
	for range 4 {
		s.Release("greedy", 1)
	}
	if got := fmt.Sprint(served); got != "[sparse greedy greedy]" {
		t.Errorf("served %v", got)
	}
	s.Release("greedy", 2)
	if got := fmt.Sprint(served); got != "[sparse greedy greedy large]" {
		t.Errorf("served %v", got)
	}
}

// TestBudgetLeavesRoomForOthers: however many addresses take all that they can get, the next one still
// gets at least half as much as each of them.
func TestBudgetLeavesRoomForOthers(t *testing.T) {
	const size = 10_000
	for n := 1; n <= 50; n++ {
		b := NewBudget(size, "bytes")
		for more := true; more; {
			more = false
			for i := range n {
				more = b.TryAcquire(fmt.Sprint("10.0.0.", i), 1) || more
			}
		}
		if each := b.holders["10.0.0.0"].held; !b.TryAcquire("10.0.1.1", each/2) {
			t.Errorf("%d addresses have %d each: %v", n, each, b.Refusal("10.0.1.1", each/2))
		}
	}
	b := NewBudget(size, "bytes")
	b.TryAcquire("10.0.0.1", 4_000)
	b.TryAcquire("10.0.0.2", 2_000)
	err := b.Refusal("10.0.0.1", 500)
	if want := "10.0.0.1 has 4000 bytes and wants 500 more: limit 1600 at the moment"; err.Error() != want {
		t.Errorf("refusal: %v, want %s", err, want)
	}
	for range 2 {
		if !b.TryAcquire("", 2_000) {
			t.Error("clients without an address have a limit of their own")
		}
	}
}

// TestSemaphoreNeverHangs: under any schedule, the total stays within the limit, and nobody waits
// for capacity that is free.
func TestSemaphoreNeverHangs(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := NewSemaphore(20, "slots")
		if seed%2 == 0 {
			s = NewBudget(20, "slots")
		}
		type holding struct {
			who string
			n   int64
		}
		var held []holding
		waiting := make(map[*waiter]bool)
		for range 500 {
			who, n := fmt.Sprint(rng.IntN(5)), 1+rng.Int64N(6)
			if who == "0" {
				who = ""
			}
			switch rng.IntN(4) {
			case 0:
				if s.TryAcquire(who, n) {
					held = append(held, holding{who, n})
				}
			case 1:
				var c *waiter
				done := false
				c = s.enqueue(who, n, func() {
					held = append(held, holding{who, n})
					done = true
					delete(waiting, c)
				})
				if !done {
					waiting[c] = true
				}
			case 2:
				for c := range waiting {
					if !s.cancel(c) {
						t.Fatal("a claim is neither served nor waiting")
					}
					delete(waiting, c)
					break
				}
			default:
				if i := len(held); i > 0 {
					i = rng.IntN(i)
					h := held[i]
					held = append(held[:i], held[i+1:]...)
					s.Release(h.who, h.n)
				}
			}
			sum := int64(0)
			for _, h := range held {
				sum += h.n
			}
			if sum != s.held || sum > s.size {
				t.Fatalf("seed %d: %d are held, it counts %d of %d", seed, sum, s.held, s.size)
			}
			if s.next() != nil {
				t.Fatalf("seed %d: somebody waits for what is there", seed)
			}
		}
		for len(held) > 0 {
			h := held[0]
			held = held[1:]
			s.Release(h.who, h.n)
		}
		if len(waiting) > 0 || len(s.waiting)+len(s.noAddress.waiters) > 0 || s.held != 0 {
			t.Fatalf("seed %d: %d still wait, %d are held", seed, len(waiting), s.held)
		}
	}
}

// TestAcquireEndsWithItsContext: the error names the limit, and nothing is lost.
func TestAcquireEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSemaphore(2, "slots")
		s.TryAcquire("a", 2)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := s.Acquire(ctx, "b", 1)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "2 slots: limit 2") {
			t.Errorf("error: %v", err)
		}
		go func() {
			time.Sleep(time.Second)
			s.Release("a", 2)
		}()
		if err := s.Acquire(t.Context(), "b", 2); err != nil {
			t.Error(err)
		}
		s.Release("b", 2)
		if !s.TryAcquire("c", 2) {
			t.Error("something is lost")
		}
	})
}

// TestIdleAddressesAreForgotten: memory use depends only on the addresses that currently hold something.
func TestIdleAddressesAreForgotten(t *testing.T) {
	s := NewSemaphore(10, "slots")
	for i := range 100_000 {
		who := fmt.Sprint(i)
		s.TryAcquire(who, 1)
		s.Release(who, 1)
	}
	if len(s.holders) > 100 {
		t.Errorf("%d addresses are remembered", len(s.holders))
	}
}

func BenchmarkSemaphore(b *testing.B) {
	s := NewSemaphore(1<<20, "slots")
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			s.TryAcquire("192.0.2.1", 1)
			s.Release("192.0.2.1", 1)
		}
	})
}
