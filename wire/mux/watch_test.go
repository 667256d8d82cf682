package mux

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
)

func TestWatchYieldsEverythingInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, &fake{watch: flood("hello", func(int) {})}, ServerConfig{}, ConnConfig{})
		n := parley.MessageID(10)
		for m, err := range c.Watch(context.Background(), "bob", n) {
			if err != nil {
				t.Fatal(err)
			}
			if n++; m.ID != n || m.Body != "hello" {
				t.Fatalf("%+v, want message %d", m, n)
			}
			if n == 5000 {
				break
			}
		}
	})
}

// If the consumer stops, the service's sequence must stop too.
func TestWatchWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var yielded atomic.Int64
		c := connect(t, &fake{watch: flood("x", func(n int) { yielded.Store(int64(n)) })}, ServerConfig{}, ConnConfig{})
		next, stop := iter.Pull2(c.Watch(context.Background(), "bob", 0))
		defer stop()
		for consumed := range int64(1000) {
			next()
			synctest.Wait()
			if got := yielded.Load(); got > consumed+watchWindow+1 {
				t.Fatalf("%d messages taken from the service after %d were consumed", got, consumed)
			}
			if got := yielded.Load(); got < consumed+watchWindow/2 {
				t.Fatalf("only %d messages taken from the service after %d were consumed", got, consumed)
			}
		}
	})
}

func TestWatchEnds(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		want parley.Code
	}{
		"no such user":   {parley.Errorf(parley.CodeNoSuchUser, "no bob"), parley.CodeNoSuchUser},
		"not leader":     {parley.Errorf(parley.CodeNotLeader, ""), parley.CodeNotLeader},
		"any error":      {errors.New("oops"), parley.CodeInterrupted},
		"without reason": {nil, parley.CodeInterrupted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				svc := &fake{watch: func(context.Context, string, parley.MessageID) iter.Seq2[parley.Message, error] {
					return func(yield func(parley.Message, error) bool) {
						if yield(parley.Message{Body: "last"}, nil) && c.err != nil {
							yield(parley.Message{}, c.err)
						}
					}
				}}
				conn := connect(t, svc, ServerConfig{}, ConnConfig{})
				var got []string
				for m, err := range conn.Watch(context.Background(), "bob", 0) {
					got = append(got, fmt.Sprint(m.Body, parley.CodeOf(err)))
				}
				if want := fmt.Sprint([]string{"last" + parley.CodeOK.String(), c.want.String()}); fmt.Sprint(got) != want {
					t.Errorf("%v, want %v", got, want)
				}
			})
		})
	}
}

// The service's sequence ends when the consumer leaves the loop or its context ends. The
// connection stays open.
func TestLeavingAWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int64
		svc := &fake{watch: func(ctx context.Context, user string, _ parley.MessageID) iter.Seq2[parley.Message, error] {
			return func(yield func(parley.Message, error) bool) {
				running.Add(1)
				defer running.Add(-1)
				if user == "quiet" || yield(parley.Message{}, nil) {
					<-ctx.Done()
					yield(parley.Message{}, context.Cause(ctx))
				}
			}
		}}
		c := connect(t, svc, ServerConfig{}, ConnConfig{})
		for range c.Watch(context.Background(), "bob", 0) {
			break
		}
		synctest.Wait()
		if n := running.Load(); n != 0 {
			t.Errorf("%d sequences run after a break", n)
		}

		ctx, cancel := context.WithCancelCause(context.Background())
		ended := make(chan error)
		go func() {
			for _, err := range c.Watch(ctx, "quiet", 0) {
				ended <- err
			}
		}()
		synctest.Wait()
		if n := running.Load(); n != 1 {
			t.Fatalf("%d sequences run", n)
		}
		why := errors.New("why")
		cancel(why)
		if err := <-ended; err != why {
			t.Errorf("ended by %v", err)
		}
		synctest.Wait()
		if n := running.Load(); n != 0 {
			t.Errorf("%d sequences run after the context ended", n)
		}
		if o := <-c.do(send(1, "x")); o.err != nil {
			t.Error(o.err)
		}
	})
}

func TestTooManyWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, &fake{watch: flood("x", func(int) {})}, ServerConfig{MaxWatches: 3}, ConnConfig{})
		var stops []func()
		for range 3 {
			next, stop := iter.Pull2(c.Watch(context.Background(), "bob", 0))
			stops = append(stops, stop)
			if _, err, ok := next(); err != nil || !ok {
				t.Fatal(err)
			}
		}
		for _, err := range c.Watch(context.Background(), "bob", 0) {
			if parley.CodeOf(err) != parley.CodeOverloaded {
				t.Fatalf("the fourth watch: %v", err)
			}
		}
		for _, stop := range stops {
			stop()
		}
		synctest.Wait()
		for _, err := range c.Watch(context.Background(), "bob", 0) {
			if err != nil {
				t.Errorf("after the others have ended: %v", err)
			}
			break
		}
	})
}

// An answer or message that is too large ends its request, not the connection.
func TestMessageTooLargeForTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		svc := &fake{watch: flood(strings.Repeat("x", 1000), func(int) {})}
		svc.get = func(context.Context, parley.Query) (parley.Result, error) {
			return parley.Result{Names: []string{strings.Repeat("x", 1000)}}, nil
		}
		call := func(context.Context, string, []byte) ([]byte, error) { return make([]byte, 1000), nil }
		c := connect(t, svc, ServerConfig{MaxFrame: 500, Call: call}, ConnConfig{})
		for _, err := range c.Watch(context.Background(), "bob", 0) {
			if parley.CodeOf(err) != parley.CodeBadRequest {
				t.Fatal(err)
			}
		}
		if _, err := c.Get(context.Background(), parley.Users{}); parley.CodeOf(err) != parley.CodeBadRequest {
			t.Errorf("query: %v", err)
		}
		if _, err := c.Call(context.Background(), "x", nil); parley.CodeOf(err) != parley.CodeBadRequest {
			t.Errorf("call: %v", err)
		}
		if o := <-c.do(send(1, "x")); o.err != nil {
			t.Error(o.err)
		}
	})
}

// The server sends no more messages than its credit. It ignores credit and cancellation for
// watches that have ended.
func TestCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var yielded atomic.Int64
		r, _ := connectRaw(t, &fake{watch: flood("x", func(n int) { yielded.Store(int64(n)) })}, ServerConfig{})
		r.send(wire.Frame{Kind: wire.KindWatch, ID: 1, User: "bob", Credit: 2})
		pushed := 0
		for pushed < 2 { // in one frame, if the second message is ready in time
			pushed += len(r.expect(wire.KindPush, 1).Messages)
		}
		synctest.Wait()
		if pushed != 2 || yielded.Load() != 3 {
			t.Errorf("%d messages pushed, %d taken", pushed, yielded.Load())
		}
		r.send(wire.Frame{Kind: wire.KindPing, ID: 5}) // nothing but the pong follows
		r.expect(wire.KindPong, 5)
		r.send(wire.Frame{Kind: wire.KindCredit, ID: 1, Credit: 1})
		if f := r.expect(wire.KindPush, 1); f.Messages[0].ID != 3 {
			t.Errorf("%+v", f.Messages)
		}
		r.send(wire.Frame{Kind: wire.KindCancel, ID: 1}, wire.Frame{Kind: wire.KindCancel, ID: 1},
			wire.Frame{Kind: wire.KindCredit, ID: 1, Credit: 1}, wire.Frame{Kind: wire.KindPing, ID: 6})
		r.expect(wire.KindPong, 6)
		r.send(wire.Frame{Kind: wire.KindWatch, ID: 1, User: "bob", Credit: 1}) // the id is free again
		r.expect(wire.KindPush, 1)
	})
}

// subscriber is a service whose watches have n messages ready each time.
type subscriber struct {
	fake
	n     int
	ready chan func() // of each watch that has nothing more
}

func (s *subscriber) Subscribe(ctx context.Context, _ string, _ parley.MessageID, ready func()) parley.Next {
	var id parley.MessageID
	return func() (parley.Message, bool, error) {
		if ctx.Err() != nil {
			return parley.Message{}, false, ctx.Err()
		}
		if id++; id%parley.MessageID(s.n+1) == 0 {
			s.ready <- ready
			return parley.Message{}, false, nil
		}
		return parley.Message{ID: id, Body: "x"}, true, nil
	}
}

// Messages that are ready together go in one frame.
func TestReadyMessagesShareAFrame(t *testing.T) {
	s := &subscriber{n: 5, ready: make(chan func(), 1)}
	r, _ := connectRaw(t, s, ServerConfig{})
	r.send(wire.Frame{Kind: wire.KindWatch, ID: 1, User: "bob", Credit: 100})
	for i := range 3 {
		if f := r.expect(wire.KindPush, 1); len(f.Messages) != 5 || f.Messages[0].ID != parley.MessageID(1+6*i) {
			t.Fatalf("%+v", f.Messages)
		}
		(<-s.ready)()
	}
	r.expect(wire.KindPush, 1)
	ready := <-s.ready
	r.send(wire.Frame{Kind: wire.KindCancel, ID: 1}, wire.Frame{Kind: wire.KindPing, ID: 2})
	// Only the pong shows that the watch is canceled. After an earlier call of ready, it would wait for another one.
	r.expect(wire.KindPong, 2)
	ready() // the end of its context
}

// Clients that do not read delay no other client of the node.
func TestClientsThatDoNotReadDelayNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(ServerConfig{Service: only(&fake{watch: flood("x", func(int) {})}), WriteTimeout: time.Hour})
		dial := func() *raw {
			near, far := net.Pipe()
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				s.Serve(context.Background(), far, bufio.NewReader(far), "") // the client closes it
			}()
			t.Cleanup(func() { near.Close(); <-ended })
			r := &raw{t, near, wire.NewFrameReader(bufio.NewReader(near), 0)}
			r.send(wire.Frame{Kind: wire.KindWatch, ID: 1, User: "bob", Credit: 1 << 30})
			return r
		}
		for range 20 {
			dial()
		}
		synctest.Wait() // all of them have as much as the server queues for them
		reader := dial()
		for last := parley.MessageID(0); last < 1000; {
			for _, m := range reader.expect(wire.KindPush, 1).Messages {
				if last++; m.ID != last {
					t.Fatalf("message %d after %d", m.ID, last-1)
				}
			}
		}
	})
}
