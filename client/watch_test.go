package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

func send(t *testing.T, s *parley.Session, to string, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		must(t, s, parley.Send{To: to, Body: body})
	}
}

// A watch continues after each lost connection, without missing or repeated messages.
func TestWatchResumes(t *testing.T) {
	const n = 60
	cl := newCluster(t, 3)
	c := open(t, Config{Servers: cl.addrs()})
	s := c.Session()
	must(t, s, parley.CreateUser{Name: "bob"})
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		for i, body := range numbers(n) {
			if _, err := s.Do(testContext(t), parley.Send{To: "bob", Body: body}); err != nil {
				t.Error(err)
				return
			}
			switch i % 15 {
			case 3:
				cl.lead((i / 3) % 3)
			case 8:
				cl.fake.EndWatches(parley.Errorf(parley.CodeInterrupted, "leadership lost"))
			case 13:
				cl.nodes[0].kill()
				cl.nodes[0].restart()
			}
		}
	}()
	var got []string
	for m, err := range c.Watch(testContext(t), "bob", 0) {
		if err != nil {
			t.Fatal(err)
		}
		if got = append(got, m.Body); len(got) == n {
			break
		}
	}
	<-sent // the last message may come before the answer to its sender
	if !slices.Equal(got, numbers(n)) {
		t.Errorf("got %v", got)
	}
}

// cutOffUntil makes the first node report that it knows no leader, while the node with the index
// leader leads (-1: none), and waits until done reports true. Like a real node, it repeats the
// report: each one starts only one search, which gives up on servers that accept too slowly.
func (c *cluster) cutOffUntil(leader int, what string, done func() bool) {
	c.t.Helper()
	var reported time.Time
	eventually(c.t, what, func() bool {
		if time.Since(reported) > 4*leaveWithin {
			reported = time.Now()
			c.nodes[0].missing.Add(int64(5 * time.Second))
			c.lead(leader)
		}
		return done()
	})
}

// TestWatchAtNodeWithoutLeader: the node of a reader is cut off. The reader stays as long as nobody leads, and
// then continues at another node.
func TestWatchAtNodeWithoutLeader(t *testing.T) {
	t.Parallel()
	for _, anyNode := range []bool{false, true} {
		t.Run(fmt.Sprint("any ", anyNode), func(t *testing.T) {
			cl := newCluster(t, 3)
			cl.fake.SetNodes(cl.nodeList())
			var ev events
			c := open(t, Config{Servers: cl.addrs(0), Any: anyNode, Events: ev.add})
			must(t, c.Session(), parley.CreateUser{Name: "bob"})
			read := make(chan string, 2)
			go func() {
				for m, err := range c.Watch(testContext(t), "bob", 0) {
					if err != nil {
						return
					}
					read <- m.Body
				}
			}()
			eventually(t, "the addresses of the other nodes", func() bool {
				c.mu.Lock()
				defer c.mu.Unlock()
				return len(c.addrs.advertised) == 3
			})
			asked := func() int {
				cl.nodes[1].mu.Lock()
				defer cl.nodes[1].mu.Unlock()
				return cl.nodes[1].hellos
			}
			cl.cutOffUntil(-1, "a search", func() bool { return asked() > 0 })
			must(t, parley.NewSession(cl.fake), parley.Send{To: "bob", Body: "nobody leads"})
			if got := <-read; got != "nobody leads" || ev.count(Lost) > 0 {
				t.Errorf("read %q, lost %d connections", got, ev.count(Lost))
			}
			cl.cutOffUntil(2, "another node", func() bool { id, _ := c.Node(); return id == "n3" || anyNode && id == "n2" })
			must(t, parley.NewSession(cl.fake), parley.Send{To: "bob", Body: "n3 leads"})
			if got := <-read; got != "n3 leads" {
				t.Errorf("read %q", got)
			}
		})
	}
}

// TestLeavesNodeBehindBalancer: the only address of a client can lead to another node.
func TestLeavesNodeBehindBalancer(t *testing.T) {
	cl := newCluster(t, 3)
	var behind atomic.Int32
	c := open(t, Config{Servers: []string{"balancer:3000"}, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != "balancer:3000" {
			return nil, errors.New("no route")
		}
		return new(net.Dialer).DialContext(ctx, network, cl.addrs(int(behind.Load()))[0])
	}})
	must(t, c.Session(), parley.CreateUser{Name: "bob"})
	behind.Store(2)
	cl.cutOffUntil(2, "another node", func() bool { id, _ := c.Node(); return id == "n3" })
}

// The watch ends when its user is deleted. This is true even if another user gets the name
// while the client has no connection.
func TestWatchEndsWithUser(t *testing.T) {
	cl := newCluster(t, 1)
	c := open(t, Config{Servers: cl.addrs()})
	must(t, c.Session(), parley.CreateUser{Name: "bob"})
	ended := make(chan error, 1)
	go func() {
		for m, err := range c.Watch(testContext(t), "bob", 0) {
			if err == nil {
				err = fmt.Errorf("message %q", m.Body)
			}
			ended <- err
			return
		}
	}()
	eventually(t, "watching", func() bool { return cl.fake.Watches() == 1 })
	cl.nodes[0].kill()
	for _, cmd := range []parley.Command{parley.DeleteUser{Name: "bob"}, parley.CreateUser{Name: "bob"}, parley.Send{To: "bob", Body: "not yours"}} {
		if _, err := parley.Do(testContext(t), cl.fake, parley.Request{Command: cmd}); err != nil {
			t.Fatal(err)
		}
	}
	cl.nodes[0].restart()
	if err := <-ended; parley.CodeOf(err) != parley.CodeNoSuchUser {
		t.Errorf("ended with %v", err)
	}
}

// A slow consumer must not delay other requests.
func TestWatchSlowConsumer(t *testing.T) {
	t.Parallel()
	cl := newCluster(t, 1)
	c := open(t, Config{Servers: cl.addrs()})
	s := c.Session()
	must(t, s, parley.CreateUser{Name: "bob"})
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	first, goOn := make(chan struct{}), make(chan struct{})
	seen := make(chan int, 1)
	const n = 2000
	go func() {
		count := 0
		for m, err := range c.Watch(ctx, "bob", 0) {
			if err != nil || m.Body != fmt.Sprint(count+1) {
				t.Errorf("message %d: %q, %v", count+1, m.Body, err)
				break
			}
			if count++; count == 1 {
				close(first)
				<-goOn
			}
			if count == n {
				break
			}
		}
		seen <- count
	}()
	send(t, s, "bob", "1")
	<-first
	send(t, s, "bob", numbers(n)[1:]...)
	if got := len(bodies(t, c, "bob")); got != n {
		t.Errorf("%d in the mailbox", got)
	}
	close(goOn)
	if got := <-seen; got != n {
		t.Errorf("saw %d of %d", got, n)
	}
}

func TestWatchContext(t *testing.T) {
	cl := newCluster(t, 1)
	c := open(t, Config{Servers: cl.addrs()})
	must(t, c.Session(), parley.CreateUser{Name: "bob"})
	ctx, cancel := context.WithCancel(context.Background())
	eventually(t, "connected", func() bool { id, _ := c.Node(); return id != "" })
	go func() {
		eventually(t, "watching", func() bool { return cl.fake.Watches() == 1 })
		cancel()
	}()
	for _, err := range c.Watch(ctx, "bob", 0) {
		if err != context.Canceled {
			t.Errorf("ended with %v", err)
		}
	}
}

// Receive acknowledges only messages that were read, and needs few commands.
func TestReceiveAcknowledges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		cl := newMemoryCluster(t, 1)
		var acks atomic.Int64
		cl.fake.OnStart(func(r parley.Request) parleytest.Fault {
			if _, ok := r.Command.(parley.Ack); ok {
				acks.Add(1)
			}
			return parleytest.Fault{}
		})
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial})
		s := c.Session()
		must(t, s, parley.CreateUser{Name: "bob"})
		send(t, s, "bob", numbers(n)...)
		count, began := 0, time.Now()
		for _, err := range c.Receive(testContext(t), "bob", 0) {
			if err != nil {
				t.Fatal(err)
			}
			if count++; count == n {
				break
			}
			if count%10 == 0 {
				time.Sleep(time.Millisecond) // a consumer that does something
			}
		}
		most := n/ackMessages + int64(time.Since(began)/ackDelay) + 2
		if got := bodies(t, c, "bob"); !slices.Equal(got, []string{fmt.Sprint(n)}) { // the last one was not gone past
			t.Errorf("left: %v", got)
		}
		if got := acks.Load(); got > most {
			t.Errorf("%d acknowledgements for %d messages", got, n)
		}
	})
}

// A single message is acknowledged soon, although no other message follows.
func TestReceiveAcknowledgesSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 1)
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial})
		s := c.Session()
		must(t, s, parley.CreateUser{Name: "bob"})
		ctx, cancel := context.WithCancel(testContext(t))
		done := make(chan struct{})
		go func() {
			defer close(done)
			for range c.Receive(ctx, "bob", 0) {
			}
		}()
		send(t, s, "bob", "1")
		began := time.Now()
		eventually(t, "acknowledged", func() bool { return len(bodies(t, c, "bob")) == 0 })
		if took := time.Since(began); took > time.Second {
			t.Errorf("took %v", took)
		}
		// A failed acknowledgment is retried.
		var failures atomic.Int64
		cl.fake.OnStart(func(r parley.Request) parleytest.Fault {
			if _, ok := r.Command.(parley.Ack); ok && failures.Add(1) < 3 {
				return parleytest.Fault{Err: parley.Errorf(parley.CodeUnsupported, "not now")}
			}
			return parleytest.Fault{}
		})
		send(t, s, "bob", "2")
		eventually(t, "acknowledged", func() bool { return len(bodies(t, c, "bob")) == 0 })
		cancel()
		<-done
	})
}

// Messages that were read before the context ended are acknowledged.
func TestReceiveLastAcknowledgement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 1)
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial})
		s := c.Session()
		must(t, s, parley.CreateUser{Name: "bob"})
		send(t, s, "bob", "1", "2")
		ctx, cancel := context.WithCancel(testContext(t))
		defer cancel()
		for m, err := range c.Receive(ctx, "bob", 0) {
			if err == nil && m.Body == "2" {
				cancel()
			}
		}
		if got := bodies(t, c, "bob"); len(got) != 0 {
			t.Errorf("left: %v", got)
		}
	})
}

// A watch from the start has no ID to resume from, so it reports a resync. That must come after the next
// watch has begun: the reader now reads the state, and relies on getting each later change.
func TestNoEventIsLostAfterResync(t *testing.T) {
	for _, start := range []string{"zero", "incarnation"} {
		t.Run(start, func(t *testing.T) {
			cl := newCluster(t, 1)
			c := open(t, Config{Servers: cl.addrs()})
			s := c.Session()
			after := parley.MessageID(must(t, s, parley.CreateUser{Name: "bob"}).Incarnation)
			if start == "zero" {
				after = 0
			}
			var watches atomic.Int32
			cl.fake.OnWatch(func(string) error {
				if watches.Add(1) == 1 {
					return parley.Errorf(parley.CodeInterrupted, "leadership lost")
				}
				return nil
			})
			var got []parley.EventKind
			for m, err := range c.Watch(parley.WithEvents(testContext(t)), "bob", after) {
				if err != nil || m.Event == nil {
					break
				}
				got = append(got, m.Event.Kind)
				if m.Event.Kind == parley.EventResync {
					must(t, s, parley.SetProfile{User: "bob", Item: "muted:#ops", Value: "yes"})
					send(t, s, "bob", "end")
				}
			}
			if want := []parley.EventKind{parley.EventResync, parley.EventProfile}; !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}
