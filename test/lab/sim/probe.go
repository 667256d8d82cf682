package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

const (
	probeBox   = "probe"               // its messages are never acknowledged, so its last ID only grows
	probeEvery = 50 * time.Millisecond // the mean time between two reads at one node
)

// probes look for stale reads. The lanes seldom find one: they wait for each answer, and over a long
// line their requests take longer than a deposed leader believes to lead. A probe runs on the host of
// a node, and does not wait. It reads one mailbox all the time, and sends to it while its node leads.
// A read must show every message that any probe had sent or read when the read began.
type probes struct {
	c *Cluster

	mu     sync.Mutex
	newest parley.MessageID // the newest message that a probe has sent or read
	reads  int              // the reads that were answered
	stale  int
}

// run probes the node on a host until ctx ends. The mailbox must have a message.
func (p *probes) run(ctx context.Context, host string, rng *rand.Rand) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for pause.For(ctx, time.Duration(rng.Int64N(int64(2*probeEvery)))) {
		port := p.c.net.port(host)
		if port == nil || port.served() == nil {
			continue
		}
		requests.Go(func() { p.read(port) })
		if l, _ := port.served().Leadership(); l.Self {
			requests.Go(func() { p.send(port) })
		}
	}
}

func (p *probes) send(at *Port) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	r, err := parley.Do(ctx, at.served(), parley.Request{Command: parley.Send{To: probeBox, Body: at.name}})
	if !answered(at, r, err) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.newest = max(p.newest, r.Message)
}

func (p *probes) read(at *Port) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	p.mu.Lock()
	known, began := p.newest, time.Now()
	p.mu.Unlock()
	r, err := at.served().Get(ctx, parley.Inbox{User: probeBox, Limit: -1})
	if !answered(at, r, err) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads++
	p.newest = max(p.newest, r.Last)
	if r.Last >= known {
		return
	}
	p.stale++
	if p.stale == 1 { // those that follow probably have the same cause
		p.c.problem("stale read at %s: it began at %s and ends with message %v, but %v was known",
			at.name, began.Format("15:04:05.000"), r.Last, known)
	}
}

// answered reports whether a request has succeeded. The goroutines of a killed node run on for a
// while, and what they answer does not count.
func answered(at *Port, r parley.Result, err error) bool {
	return err == nil && r.Code == parley.CodeOK && !at.dead() && !at.powerLost.Load()
}
