package sim

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/pause"
)

var restores = flag.Int("restores", 3, "`number` of restores in TestRestore")

// TestRestore restores a cluster again and again from an old copy of one node's data. Writers and
// readers continue all the time. Each message that is acknowledged after a restore must be shown
// to its reader exactly once, and in order.
func TestRestore(t *testing.T) {
	dir, err := os.MkdirTemp(place(), "parley-restore-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(16, dir, 3, LAN, slog.New(slog.DiscardHandler))
		c.wrongClockHost = "n1"
		r := &restoreTest{t: t, rng: rand.New(rand.NewPCG(16, 0)), net: c.net, c: c}
		r.run()
	})
}

type restoreTest struct {
	t   *testing.T
	rng *rand.Rand
	net *Net
	c   *Cluster

	files check.Files // that every copy has

	mu     sync.Mutex
	round  int
	log    *check.Log    // messages that were sent since the last restore began
	reader *check.Reader // of log
}

func (r *restoreTest) run() {
	r.begin()
	for _, name := range r.c.names {
		if err := r.c.Start(name); err != nil {
			r.t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var load sync.WaitGroup
	c := r.client(uploader)
	s := parley.NewSession(c)
	for _, name := range []string{"ann", uploader} {
		if _, err := s.Do(ctx, parley.CreateUser{Name: name}); err != nil {
			r.t.Fatal(err)
		}
	}
	load.Go(func() { r.read(ctx) })
	for i := range 2 {
		load.Go(func() { r.write(ctx, fmt.Sprint("writer", i)) })
	}
	r.healthy()
	for range *restores {
		within(time.Minute, func() bool { return c.sendFile(s, &r.files, 1000) == nil })
		r.hasFiles()
		r.restore()
		r.healthy()
		r.hasFiles()
	}
	cancel()
	load.Wait()
	r.c.Close()
	r.net.KillAll()
	time.Sleep(drains) // simulated time, in which connections end
	for _, p := range r.c.Problems() {
		r.t.Error(p)
	}
}

func (r *restoreTest) client(host string) *Client {
	return NewClient(r.net, host, r.c.names, rand.New(rand.NewPCG(16, sum(host))))
}

// begin begins a new log of messages.
func (r *restoreTest) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.round++
	r.log = check.NewLog()
	r.reader = r.log.Reader("reader", "ann")
}

// healthy waits until all nodes have the data and messages arrive, and checks them.
func (r *restoreTest) healthy() {
	ok := within(2*time.Minute, func() bool {
		for _, name := range r.c.names {
			if n := r.c.node(name); n == nil || n.Ready() != nil {
				return false
			}
		}
		return r.log.Verdict().Delivered > 20
	})
	missing := within(time.Minute, func() bool { return r.log.Missing() == 0 })
	if v := r.log.Verdict(); !ok || !missing || v.Duplicated+v.Reordered+v.Phantom > 0 {
		r.t.Fatalf("round %d: all nodes are ready: %v, %v\n%q", r.round, ok, v, r.log.Problems())
	}
}

func (r *restoreTest) hasFiles() {
	var err error
	if !within(time.Minute, func() bool { err = r.c.checkFiles(&r.files); return err == nil }) || r.files.Len() == 0 {
		r.t.Fatalf("round %d, %d files: %v", r.round, r.files.Len(), err)
	}
}

// restore copies the data of a node, lets the cluster continue for a while, and restores it.
func (r *restoreTest) restore() {
	name := r.c.names[r.rng.IntN(len(r.c.names))]
	copied, err := r.c.copies.take(r.c.dirOf(name))
	if err != nil {
		r.t.Fatal(err)
	}
	time.Sleep(time.Duration(r.rng.Int64N(int64(5 * time.Second)))) // the copy gets old, in simulated time
	for _, n := range r.c.names {
		r.c.Crash(n, false)
	}
	r.begin()
	if err := r.c.Restore(name, copied); err != nil {
		r.t.Fatal(err)
	}
}

func (r *restoreTest) write(ctx context.Context, name string) {
	s := parley.NewSession(r.client(name))
	var pending sync.WaitGroup
	for pause.For(ctx, 50*time.Millisecond) {
		r.mu.Lock()
		log, from := r.log, fmt.Sprintf("%s.%d", name, r.round)
		r.mu.Unlock()
		pending.Add(1)
		log.Start(ctx, s, check.Stream{From: from, To: "ann"}, func(error) { pending.Done() })
	}
	pending.Wait()
}

// read continues after the last message, also if a restore has undone that message.
func (r *restoreTest) read(ctx context.Context) {
	c, at := r.client("reader"), parley.MessageID(0)
	for ctx.Err() == nil {
		for m, err := range c.Watch(ctx, "ann", at) {
			if err != nil {
				break
			}
			at = m.ID
			r.deliver(m)
			if m.Number%8 == 0 {
				c.Start(ctx, parley.Request{Command: parley.Ack{User: "ann", UpTo: at}}, func(parley.Result, error) {})
			}
		}
		pause.For(ctx, 20*time.Millisecond)
	}
}

// deliver checks a message, unless it was sent before the last restore.
func (r *restoreTest) deliver(m parley.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var writer, round int
	_, _ = fmt.Sscanf(m.From, "writer%d.%d", &writer, &round) // any other sender is of round 0
	if round == r.round {
		r.reader.Deliver(m)
	}
}
