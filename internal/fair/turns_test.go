package fair

import (
	"slices"
	"testing"
	"testing/synctest"
)

func TestAddressesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns, done := NewTurns(NewCPULimiter(1, 100)), make(chan string)
		for _, who := range []string{"greedy", "greedy", "greedy", "other"} {
			go func() {
				release, err := turns.Acquire(t.Context(), who)
				if err != nil {
					t.Error(err)
					return
				}
				defer release()
				done <- who
			}()
			synctest.Wait()
		}
		if got := []string{<-done, <-done, <-done, <-done}; slices.Index(got, "other") != 1 {
			t.Errorf("the order: %q", got)
		}
		synctest.Wait()
		if len(turns.lanes) > 0 {
			t.Errorf("lanes are left: %v", turns.lanes)
		}
	})
}
