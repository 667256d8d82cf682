package sim

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestLongLineDelaysAStreamButDoesNotThrottleIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNet(rand.New(rand.NewPCG(1, 0)))
		World.Apply(n, []string{"n1", "n2", "n3"})
		n.Colocate("client", "n2")
		const oneWay = 115 * time.Millisecond
		s := n.newStream("client", "n3")
		var order []int
		var pending sync.WaitGroup
		for i := range 500 {
			sent := time.Now()
			pending.Add(1)
			s.send(func(f fate) {
				defer pending.Done()
				order = append(order, i)
				if took := time.Since(sent); f != arrives || took < oneWay || took > oneWay*11/10 {
					t.Errorf("message %d: %s after %v, want a little more than %v", i, f, took, oneWay)
				}
			})
			time.Sleep(time.Millisecond)
		}
		pending.Wait()
		if !slices.IsSorted(order) {
			t.Errorf("the messages arrive in the order %v", order)
		}
	})
}

func TestStreamHasNoGapsAfterACut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNet(rand.New(rand.NewPCG(1, 0)))
		for range 20 {
			s := n.newStream("a", "b")
			fates := make(chan fate, 3)
			record := func(f fate) { fates <- f }
			repair := n.Cut("a", "b")
			s.send(record)
			s.send(record)
			repair()
			s.send(record)
			got := [3]fate{<-fates, <-fates, <-fates}
			if got != [3]fate{late, late, arrives} && got != [3]fate{lost, lost, lost} {
				t.Errorf("two messages during a cut, and one after it: %q", got)
			}
		}
	})
}

func TestLeadershipMovesOverALongLine(t *testing.T) {
	withCluster(t, 3, Continent, func(t *testing.T, c *Cluster) {
		for _, name := range []string{"n1", "n2"} {
			makeLeader(t, c, name)
		}
	})
}
