package mux

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// A client that sends many commands must not delay others. When the node has the maximum of
// pending commands, each connection gets its turn.
func TestConnectionsShareCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 4
		svc := newPendingService()
		cfg := ServerConfig{Commands: fair.NewSemaphore(limit, "commands")}
		flood, other := connect(t, svc, cfg, ConnConfig{}), connect(t, svc, cfg, ConnConfig{})
		for n := range uint64(100) {
			flood.do(send(n+1, "flood"))
		}
		synctest.Wait()
		if n := svc.started(); n != limit {
			t.Fatalf("%d commands are pending, the limit is %d", n, limit)
		}
		answer := other.do(send(1, "hello"))
		synctest.Wait()
		svc.answer(0)
		synctest.Wait()
		svc.answer(0)
		synctest.Wait()
		select {
		case o := <-answer:
			if o.err != nil {
				t.Error(o.err)
			}
		default:
			t.Error("the other client waits for the flood to end")
		}
		// A connection that drains does not wait for its turn.
		synctest.Wait()
		waiting := other.do(send(2, "hello"))
		synctest.Wait()
		other.stop()
		if o := <-waiting; parley.CodeOf(o.err) != parley.CodeShuttingDown {
			t.Errorf("a command that waited when the node stopped: %+v", o)
		}
		flood.stop()
		synctest.Wait()
		svc.answer(0)
	})
}

// A few clients with large messages must not fill the leader's queue.
func TestLargeCommandsTakeMoreSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := fair.NewSemaphore(8, "slots")
		svc := newPendingService()
		c := connect(t, svc, ServerConfig{Commands: slots}, ConnConfig{})
		for n := range uint64(3) {
			c.do(send(n+1, strings.Repeat("x", 10<<10)))
		}
		for n := range 3 {
			synctest.Wait()
			if got := svc.started(); got != n+1 {
				t.Errorf("%d commands were started, want %d", got, n+1)
			}
			svc.answer(0)
		}
		synctest.Wait()
		if !slots.TryAcquire("", 8) {
			t.Error("not all slots are free again")
		}
		c.stop()
	})
}
