package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

func TestConfig(t *testing.T) {
	for _, cfg := range []Config{
		{},
		{Servers: []string{"localhost"}},
		{Servers: []string{"a:1"}, Window: -1},
		{Servers: []string{"a:1"}, Window: maxWindow + 1},
	} {
		if _, err := New(cfg); err == nil {
			t.Errorf("no error for %+v", cfg)
		}
	}
}

func TestFollowsRedirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 3)
		cl.lead(2)
		for i := range cl.nodes { // any one address is enough
			var ev events
			c := open(t, Config{Servers: cl.addrs(i), Dial: cl.dial, Events: ev.add})
			must(t, c.Session(), parley.CreateUser{Name: fmt.Sprint("u", i)})
			if id, addr := c.Node(); id != "n3" || addr != cl.nodes[2].addr {
				t.Errorf("through %d: on %s (%s)", i, id, addr)
			}
			c.mu.Lock()
			if c.addrs.leader != "n3" {
				t.Errorf("through %d: %q is taken for the leader", i, c.addrs.leader)
			}
			c.mu.Unlock()
			if want := min(1, 2-i); ev.count(Redirected) != want {
				t.Errorf("through %d: %d redirects, want %d", i, ev.count(Redirected), want)
			}
		}
	})
}

func TestRepeatedRedirectIsOneEvent(t *testing.T) {
	var ev events
	c := &Client{cfg: Config{Events: ev.add}, log: slog.New(slog.DiscardHandler)}
	for _, kind := range []EventKind{Redirected, Redirected, Retrying, Redirected, Connected, Redirected} {
		c.emit(Event{Kind: kind, Node: "n1"})
	}
	if n := ev.count(Redirected); n != 2 {
		t.Errorf("%d redirects, want one before the connection and one after it", n)
	}
}

func TestSlowFirstAnswerIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 1)
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(2 * maxHeadStart) // on the fake clock
			return cl.dial(ctx, network, addr)
		}
		var ev events
		c := open(t, Config{Servers: cl.addrs(), Dial: dial, Events: ev.add, DialTimeout: 5 * time.Second})
		must(t, c.Session(), parley.CreateUser{Name: "ann"})
		if n := ev.count(Retrying); n != 0 {
			t.Errorf("%d events say that all servers have failed", n)
		}
	})
}

func TestAnyStaysOnFollower(t *testing.T) {
	cl := newCluster(t, 3)
	c := open(t, Config{Servers: cl.addrs(1), Any: true})
	must(t, c.Session(), parley.CreateUser{Name: "bob"})
	cl.lead(2)
	must(t, c.Session(), parley.CreateUser{Name: "ann"})
	if id, _ := c.Node(); id != "n2" {
		t.Errorf("on %s", id)
	}
}

// Behind port mappings, the addresses from the cluster can be unreachable, or belong to
// other hosts.
func TestPortMappings(t *testing.T) {
	cl := newCluster(t, 3)
	for i, n := range cl.nodes {
		n.advertised = cl.nodes[(i+1)%3].addr // worse than nowhere: another node
	}
	c := open(t, Config{Servers: cl.addrs()})
	s := c.Session()
	for i, leader := range []int{0, 2, 1, 0, 1, 2} {
		cl.lead(leader)
		onNode(t, c, cl.nodes[leader].id)
		must(t, s, parley.CreateUser{Name: fmt.Sprint("u", i)})
	}
}

// The only configured node redirects to an unreachable leader. The client must use the
// configured node.
func TestUnreachableLeader(t *testing.T) {
	t.Parallel()
	cl := newCluster(t, 2)
	cl.nodes[0].advertised = "127.0.0.1:1"
	c := open(t, Config{Servers: cl.addrs(1)})
	must(t, c.Session(), parley.CreateUser{Name: "bob"})
	if id, _ := c.Node(); id != "n2" {
		t.Errorf("on %s", id)
	}
}

// From the client's network, the leader's address can belong to another cluster.
func TestForeignCluster(t *testing.T) {
	t.Parallel()
	cl, foreign := newCluster(t, 2), newCluster(t, 1)
	foreign.nodes[0].id = "x1"
	cl.nodes[0].advertised = foreign.nodes[0].addr
	c := open(t, Config{Servers: cl.addrs(1), Events: func(e Event) {
		if e.Kind == Connected && e.Node != "n2" {
			t.Errorf("%v", e)
		}
	}})
	must(t, c.Session(), parley.CreateUser{Name: "bob"})
	if r, err := foreign.fake.Get(testContext(t), parley.Users{}); err != nil || len(r.Names) > 0 {
		t.Errorf("the foreign cluster has %v, %v", r.Names, err)
	}
}

// TestNeverBackToAnOldGeneration: after a recovery, the client refuses a leader that still has the old data.
func TestNeverBackToAnOldGeneration(t *testing.T) {
	cl := newCluster(t, 3)
	cl.nodes[0].generation, cl.nodes[2].generation = 5, 5
	c := open(t, Config{Servers: cl.addrs()})
	onNode(t, c, "n1")
	cl.nodes[0].kill()
	cl.lead(1)
	eventually(t, "the old generation is refused", func() bool {
		err := c.LastError()
		return err != nil && strings.Contains(err.Error(), "generation 5 has replaced")
	})
	cl.lead(2)
	onNode(t, c, "n3")
}

func TestSurvivesDeathOfOnlyConfiguredNode(t *testing.T) {
	cl := newCluster(t, 3)
	cl.fake.SetNodes(cl.nodeList())
	c := open(t, Config{Servers: cl.addrs(0)})
	s := c.Session()
	must(t, s, parley.CreateUser{Name: "bob"})
	eventually(t, "the client knows the other nodes", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.addrs.advertised) == 3
	})
	cl.nodes[0].kill()
	cl.lead(1)
	must(t, s, parley.CreateUser{Name: "ann"})
	onNode(t, c, "n2")
}

// A series of failures must not lose, duplicate or reorder messages.
func TestFailover(t *testing.T) {
	t.Parallel()
	const n = 3000
	cl := newCluster(t, 3)
	c := open(t, Config{Servers: cl.addrs(), Window: 200})
	s := c.Session()
	must(t, s, parley.CreateUser{Name: "bob"})

	received := make(chan []string, 1)
	go func() {
		var got []string
		for m, err := range c.Receive(testContext(t), "bob", 0) {
			if err != nil {
				break
			}
			if got = append(got, m.Body); len(got) == n {
				break
			}
		}
		received <- got
	}()

	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for leader := 0; ; {
			next := (leader + 1) % 3
			cl.nodes[leader].kill()
			cl.lead(-1)
			time.Sleep(5 * time.Millisecond) // the election
			cl.lead(next)
			cl.nodes[leader].restart()
			leader = next
			select {
			case <-stop:
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()

	var wg sync.WaitGroup
	var mu sync.Mutex
	var failures []error
	for _, body := range numbers(n) {
		wg.Add(1)
		s.Start(testContext(t), parley.Send{To: "bob", Body: body}, func(r parley.Result, err error) {
			defer wg.Done()
			if err == nil {
				err = r.Err()
			}
			if err != nil {
				mu.Lock()
				failures = append(failures, err)
				mu.Unlock()
			}
		})
		time.Sleep(50 * time.Microsecond) // a pace at which the sending meets several elections; the outcome is the same
	}
	wg.Wait()
	close(stop)
	<-stopped
	if len(failures) > 0 {
		t.Fatalf("%d failures, the first: %v", len(failures), failures[0])
	}
	if got := <-received; !slices.Equal(got, numbers(n)) {
		t.Fatalf("received %d messages: not 1 to %d in order", len(got), n)
	}
}

// Replies are lost after their commands were committed.
func TestLostReplies(t *testing.T) {
	cl := newCluster(t, 1)
	c := open(t, Config{Servers: cl.addrs()})
	s := c.Session()
	must(t, s, parley.CreateUser{Name: "bob"})
	for i, body := range numbers(5) {
		held, judged := make(chan struct{}), make(chan struct{})
		var once sync.Once
		cl.fake.OnStart(func(r parley.Request) (f parleytest.Fault) {
			once.Do(func() {
				f.Hold, f.Applied, f.Err = held, true, errors.New("lost")
				close(judged)
			})
			return f
		})
		done := make(chan error, 1)
		s.Start(testContext(t), parley.Send{To: "bob", Body: body}, func(r parley.Result, err error) { done <- err })
		<-judged
		cl.nodes[0].kill()
		close(held)
		cl.nodes[0].restart()
		if err := <-done; err != nil {
			t.Fatal(i, err)
		}
	}
	cl.fake.OnStart(nil)
	if got := bodies(t, c, "bob"); !slices.Equal(got, numbers(5)) {
		t.Errorf("in the mailbox: %v", got)
	}
}

// Commands without a session are sent once. The client waits for a connection first.
func TestAnonymous(t *testing.T) {
	cl := newCluster(t, 1)
	cl.nodes[0].kill()
	c := open(t, Config{Servers: cl.addrs()})
	eventually(t, "trouble", func() bool { return c.LastError() != nil })
	created := make(chan error, 1)
	go c.Start(testContext(t), parley.Request{Command: parley.CreateUser{Name: "bob"}}, func(r parley.Result, err error) { created <- err })
	cl.nodes[0].restart()
	if err := <-created; err != nil {
		t.Fatal(err)
	}

	judged := make(chan struct{}, 10)
	cl.fake.OnStart(func(r parley.Request) parleytest.Fault {
		judged <- struct{}{}
		return parleytest.Fault{Hold: make(chan struct{}), Applied: true}
	})
	sent := make(chan error, 1)
	c.Start(testContext(t), parley.Request{Command: parley.Send{To: "bob", Body: "x"}}, func(r parley.Result, err error) { sent <- err })
	<-judged
	cl.fake.OnStart(nil)
	cl.nodes[0].kill()
	if err := <-sent; parley.CodeOf(err) != parley.CodeInterrupted {
		t.Errorf("send: %v", err)
	}
}

// The leader changes while the window is full of pending commands.
func TestLeadershipMovesWithWindowFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const window = 64
		cl := newMemoryCluster(t, 2)
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial, Window: window})
		s := c.Session()
		must(t, s, parley.CreateUser{Name: "bob"})
		held := make(chan struct{})
		var mu sync.Mutex
		seen := 0
		cl.fake.OnStart(func(r parley.Request) (f parleytest.Fault) {
			mu.Lock()
			defer mu.Unlock()
			if seen++; seen <= window { // what the first leader gets goes nowhere
				f.Hold, f.Err = held, parley.Errorf(parley.CodeInterrupted, "leadership lost")
			}
			return f
		})
		var wg sync.WaitGroup
		ctx := testContext(t)
		wg.Go(func() {
			for _, body := range numbers(3 * window) { // blocks when the window is full
				wg.Add(1)
				s.Start(ctx, parley.Send{To: "bob", Body: body}, func(r parley.Result, err error) {
					if err != nil {
						t.Error(body, err)
					}
					wg.Done()
				})
			}
		})
		eventually(t, "the window is full", func() bool { mu.Lock(); defer mu.Unlock(); return seen == window })
		began := time.Now()
		cl.lead(1)
		wg.Wait()
		if took := time.Since(began); took >= drainTime {
			t.Errorf("took %v: the first leader was waited for", took)
		}
		close(held)
		onNode(t, c, "n2")
		if got := bodies(t, c, "bob"); !slices.Equal(got, numbers(3*window)) {
			t.Errorf("%d in the mailbox", len(got))
		}
	})
}

// A leader that hangs keeps its connections, while another node becomes the leader.
func TestHungLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 3)
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial, AnswerTimeout: 50 * time.Millisecond})
		s := c.Session()
		must(t, s, parley.CreateUser{Name: "bob"})
		cl.nodes[0].gate.shut()
		done := make(chan error, 2)
		go func() {
			_, err := s.Do(testContext(t), parley.Send{To: "bob", Body: "1"})
			done <- err
		}()
		go func() {
			_, err := c.Get(testContext(t), parley.Users{})
			done <- err
		}()
		began := time.Now()
		cl.lead(1)
		for range 2 {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took >= drainTime {
			t.Errorf("took %v: the hung leader was waited for", took)
		}
		onNode(t, c, "n2")
		cl.nodes[0].gate.open() // what was sent to it arrives now, too late
		must(t, s, parley.Send{To: "bob", Body: "2"})
		if got := bodies(t, c, "bob"); !slices.Equal(got, numbers(2)) {
			t.Errorf("in the mailbox: %v", got)
		}
	})
}

// A server that accepts connections but never answers must not delay the search.
func TestHalfDeadServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 3)
		cl.lead(2)
		cl.nodes[0].gate.shut()
		cl.nodes[1].gate.shut()
		began := time.Now()
		var clients []*Client
		for range 8 { // they begin with random servers
			clients = append(clients, open(t, Config{Servers: cl.addrs(), Dial: cl.dial, DialTimeout: 3 * time.Second}))
		}
		for _, c := range clients {
			onNode(t, c, "n3")
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("took %v", took)
		}
	})
}

// If two servers redirect to each other, the client must not search too often.
func TestRedirectLoop(t *testing.T) {
	a, b := newCluster(t, 2), newCluster(t, 2)
	a.nodes[1].advertised, b.nodes[1].advertised = b.nodes[0].addr, a.nodes[0].addr
	a.lead(1)
	b.lead(1)
	began := time.Now()
	c := open(t, Config{Servers: []string{a.nodes[0].addr, b.nodes[0].addr}})
	hellos := func() int {
		a.nodes[0].mu.Lock()
		defer a.nodes[0].mu.Unlock()
		return a.nodes[0].hellos
	}
	eventually(t, "it is asked", func() bool { return hellos() > 0 })
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Millisecond)
	defer cancel()
	_, err := c.Session().Do(ctx, parley.CreateUser{Name: "bob"})
	forwarded := err == nil && time.Since(began) >= followerAfter // on a busy machine
	if parley.CodeOf(err) != parley.CodeNoQuorum && !forwarded {
		t.Errorf("%v", err)
	}
	c.Close()
	took := time.Since(began)
	if n := hellos(); n > 8*int(took/(60*time.Millisecond)) {
		t.Errorf("asked %d times in %v", n, took)
	}
}

func TestNoServerAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 1)
		cl.nodes[0].kill()
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial})
		short := func() context.Context {
			ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
			t.Cleanup(cancel)
			return ctx
		}
		check := func(what string, err error) {
			t.Helper()
			if parley.CodeOf(err) != parley.CodeNoQuorum || !strings.Contains(err.Error(), "refused") || !strings.Contains(err.Error(), cl.nodes[0].addr) {
				t.Errorf("%s: %v", what, err)
			}
		}
		eventually(t, "trouble", func() bool { return c.LastError() != nil })
		_, err := parley.Do(short(), c, parley.Request{Command: parley.CreateUser{Name: "bob"}})
		if !errors.Is(err, context.DeadlineExceeded) { // parley.Do itself may have been first
			check("start", err)
		}
		done := make(chan error, 1)
		c.Start(short(), parley.Request{Command: parley.CreateUser{Name: "bob"}}, func(r parley.Result, err error) { done <- err })
		err = <-done
		check("start", err)
		if !parley.NotApplied(err) {
			t.Errorf("start: %v", err)
		}
		_, err = c.Get(short(), parley.Users{})
		check("get", err)
		_, err = c.Get(short(), parley.Status{})
		check("status", err)
		for _, err := range c.Watch(short(), "bob", 0) {
			check("watch", err)
		}

		ctx, cancel := context.WithCancel(context.Background())
		go c.Start(ctx, parley.Request{Command: parley.CreateUser{Name: "bob"}}, func(r parley.Result, err error) { done <- err })
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled: %v", err)
		}
	})
}

// Without a leader, a Status is answered, and other requests wait.
func TestNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 3)
		cl.fake.SetNodes(cl.nodeList())
		cl.hold = 0
		cl.lead(-1)
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial})
		eventually(t, "it is told so", func() bool {
			err := c.LastError()
			return err != nil && strings.Contains(err.Error(), "no leader")
		})
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		if _, err := c.Get(ctx, parley.Users{}); parley.CodeOf(err) != parley.CodeNoQuorum || !strings.Contains(err.Error(), "no leader") {
			t.Errorf("users: %v", err)
		}
		r, err := c.Get(testContext(t), parley.Status{})
		if err != nil || len(r.Nodes) != 3 {
			t.Errorf("status: %v %v", r, err)
		}
		cl.lead(1)
		must(t, c.Session(), parley.CreateUser{Name: "bob"})
	})
}

// Start waits while the window is full, but not after its context has ended.
func TestWindow(t *testing.T) {
	cl := newCluster(t, 1)
	c := open(t, Config{Servers: cl.addrs(), Window: 2})
	held := make(chan struct{})
	cl.fake.OnStart(func(parley.Request) parleytest.Fault { return parleytest.Fault{Hold: held} })
	done := make(chan error, 4)
	start := func(ctx context.Context) {
		c.Start(ctx, parley.Request{Command: parley.Ack{User: "x"}}, func(_ parley.Result, err error) { done <- err })
	}
	start(testContext(t))
	start(testContext(t))
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	start(ctx)
	if err := <-done; parley.CodeOf(err) != parley.CodeNoQuorum || !parley.NotApplied(err) {
		t.Errorf("third: %v", err)
	}
	fourth := make(chan struct{})
	go func() { start(testContext(t)); close(fourth) }()
	close(held)
	<-fourth
	for range 3 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if !c.window.TryAcquire(windowBytes) {
		t.Error("the window has lost space")
	}
}

func TestClose(t *testing.T) {
	cl := newCluster(t, 1)
	c := open(t, Config{Servers: cl.addrs(), Window: 1})
	s := c.Session()
	must(t, s, parley.CreateUser{Name: "bob"})
	judged, held := make(chan struct{}, 10), make(chan struct{})
	defer close(held)
	cl.fake.OnStart(func(parley.Request) parleytest.Fault {
		judged <- struct{}{}
		return parleytest.Fault{Hold: held}
	})
	ends := make(chan parley.Code, 5)
	go func() { // under way
		_, err := s.Do(context.Background(), parley.Send{To: "bob", Body: "1"})
		ends <- parley.CodeOf(err)
	}()
	<-judged
	go func() { // waiting for the window
		_, err := parley.Do(context.Background(), c, parley.Request{Command: parley.Ack{User: "bob"}})
		ends <- parley.CodeOf(err)
	}()
	go func() {
		for _, err := range c.Receive(context.Background(), "bob", 0) {
			if err != nil {
				ends <- parley.CodeOf(err)
			}
		}
	}()
	eventually(t, "watching", func() bool { return cl.fake.Watches() == 1 })
	c.Close()
	c.Close()
	got := []parley.Code{<-ends, <-ends, <-ends}
	slices.Sort(got)
	if want := []parley.Code{parley.CodeBadRequest, parley.CodeBadRequest, parley.CodeOutcomeUnknown}; !slices.Equal(got, want) {
		t.Errorf("ended with %v, want %v", got, want)
	}
	if _, err := c.Get(context.Background(), parley.Users{}); parley.CodeOf(err) != parley.CodeBadRequest {
		t.Errorf("get: %v", err)
	}
	if _, err := s.Do(context.Background(), parley.Send{To: "bob"}); err == nil {
		t.Error("a session over a closed client still works")
	}
	if _, err := c.Get(testContext(t), parley.Status{}); parley.CodeOf(err) != parley.CodeBadRequest {
		t.Errorf("a question to a closed client: %v", err)
	}
}
