package web

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Sockets share one query per interval. Neither a slow client nor a slow query holds up the others.
func TestKeepAlivesWaitForNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queries, frames atomic.Int32
		k := &keepAlives{digest: func(ctx context.Context) (string, error) {
			if queries.Add(1) > 1 {
				<-ctx.Done()
			}
			return "abc", ctx.Err()
		}}
		unblock := make(chan struct{})
		removeSlow := k.add(func([]byte) error {
			<-unblock
			return nil
		})
		synctest.Wait()
		remove := k.add(func(frame []byte) error {
			if string(frame) != `{"keepAlive":{"nodes":"abc"}}`+"\n" {
				t.Errorf("got %s", frame)
			}
			frames.Add(1)
			return nil
		})
		time.Sleep(3*keepAliveInterval + time.Second)
		remove()
		removeSlow()
		close(unblock)
		time.Sleep(time.Minute)
		if frames.Load() != 4 || queries.Load() != 4 {
			t.Errorf("%d frames and %d queries, want 4 of each", frames.Load(), queries.Load())
		}
	})
}
