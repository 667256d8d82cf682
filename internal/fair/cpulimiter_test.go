package fair

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestCPULimiter: only a fixed number of jobs run at a time, and slots rest longer when more jobs wait.
func TestCPULimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewCPULimiter(2, 3)
		began := time.Now()
		var wg sync.WaitGroup
		var at atomic.Int64
		for range 11 {
			wg.Go(func() {
				err := s.Do(t.Context(), func() {
					if at.Add(1) > 2 {
						t.Error("three at a time")
					}
					time.Sleep(time.Second)
					at.Add(-1)
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		// Six pairs; after those that leave 9, 7 and 5 waiting there are 3, 2 and 1 s of rest.
		if took := time.Since(began); took != 12*time.Second {
			t.Errorf("took %v", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		full := NewCPULimiter(1, 1)
		full.slots <- struct{}{}
		if err := full.Do(ctx, func() { t.Error("worked") }); err == nil || full.Waiting() != 0 {
			t.Errorf("given up: %v, %d wait", err, full.Waiting())
		}
	})
}
