package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench"
)

// messageBytes is the size of all messages.
const messageBytes = 100

// load is a workload with which each system is measured.
type load struct {
	id, name        string
	mode            bench.Mode
	senders, window int // connections, and pending messages on each
	users           int
	rate            float64 // messages per second; 0: as many as possible
	kill            bool    // measure how long the death of the leader interrupts the service
}

func allLoads() []load {
	return []load{
		{id: "one", name: "1 client", mode: bench.Send, senders: 1, window: 1, users: 64},
		{id: "loop64", name: "64 closed loop", mode: bench.Send, senders: 64, window: 1, users: 64},
		{id: "loop256", name: "256 closed loop", mode: bench.Send, senders: 256, window: 1, users: 64},
		{id: "conn1", name: "1 conn × 256", mode: bench.Send, senders: 1, window: 256, users: 64},
		{id: "conn16", name: "16 conn × 256", mode: bench.Send, senders: 16, window: 256, users: 64},
		{id: "push", name: "push to a reader", mode: bench.E2E, senders: 1, window: 1, users: 1},
		{id: "room", name: "room with 1000 members", mode: bench.Room, senders: 16, window: 16, users: 1000, rate: 100},
		{id: "irc", name: "room with 1000 IRC clients", mode: bench.Room, senders: 16, window: 16, users: 1000, rate: 50},
		{id: "web", name: "room with 1000 web clients", mode: bench.Room, senders: 16, window: 16, users: 1000, rate: 50},
		{id: "kill", name: "kill -9 of the leader", kill: true}, // last: it leaves two nodes
	}
}

// result is what one run of a load has measured. NaN means: not measured.
type result struct {
	rate     float64 // messages per second
	p50, p99 float64 // ms
	problem  string
}

func (r result) String() string {
	text := fmt.Sprintf("%s messages/s, p50 %s ms, p99 %s ms", number(r.rate), number(r.p50), number(r.p99))
	if r.problem != "" {
		text += "; " + r.problem
	}
	return text
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// run puts a cluster under the load.
func (l load) run(ctx context.Context, c *cluster, s settings) (result, error) {
	if l.kill {
		gap, err := failover(ctx, c)
		return result{rate: math.NaN(), p50: milliseconds(gap), p99: math.NaN()}, err
	}
	dial, err := c.dial(ctx, l.window, false)
	if err != nil {
		return result{}, err
	}
	reader := dial
	if l.id == "web" {
		if reader, err = c.dialWebClient(ctx); err != nil {
			return result{}, err
		}
	}
	r, err := bench.Run(ctx, bench.Config{
		Dial:       dial,
		DialReader: reader,
		Mode:       l.mode,
		Senders:    l.senders,
		Window:     l.window,
		Size:       messageBytes,
		Users:      l.users,
		Rate:       l.rate,
		Timeout:    time.Minute,
		Warmup:     s.warmup,
		Duration:   s.duration,
	})
	out := result{rate: r.Rate, p50: milliseconds(r.Latency.P50), p99: milliseconds(r.Latency.P99)}
	if r.Errors > 0 {
		out.problem = fmt.Sprintf("%d messages failed: %q", r.Errors, r.Problems)
	}
	return out, err
}

// failover kills the leader under load. It returns the time from the kill to the first
// acknowledgement of a message that was sent after it. Besides the load, an open-loop client sends
// a message every 5 ms without waiting for answers, so that client timeouts do not add to the result.
func failover(ctx context.Context, c *cluster) (time.Duration, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute, errors.New("no failover within two minutes"))
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	w := &ackWatch{acked: make(chan time.Time, 1)}
	for _, cfg := range []bench.Config{{Senders: 64, Window: 1}, {Senders: 1, Window: bench.MaxWindow, Rate: 200}} {
		dial, err := c.dial(ctx, cfg.Window, true)
		if err != nil {
			return 0, err
		}
		cfg.Dial = dial
		if cfg.Rate > 0 {
			cfg.Dial = w.dial(dial)
		}
		cfg.Size, cfg.Duration, cfg.Timeout = messageBytes, time.Hour, 10*time.Second
		running.Go(func() { _, _ = bench.Run(ctx, cfg) })
	}
	if _, err := w.next(ctx, time.Now().Add(time.Second)); err != nil { // the load has run for a while
		return 0, fmt.Errorf("before the kill: %w", err)
	}
	leader, err := c.leader(ctx)
	if err != nil {
		return 0, err
	}
	killed := time.Now()
	leader.SendKill()
	acked, err := w.next(ctx, time.Now())
	return acked.Sub(killed), err
}

// ackWatch observes clients: it reports the first acknowledgement of a message that was
// sent after a given time.
type ackWatch struct {
	after atomic.Pointer[time.Time] // nil: nobody waits
	acked chan time.Time
}

func (w *ackWatch) next(ctx context.Context, after time.Time) (time.Time, error) {
	w.after.Store(&after)
	select {
	case t := <-w.acked:
		return t, nil
	case <-ctx.Done():
		return time.Time{}, context.Cause(ctx)
	}
}

func (w *ackWatch) dial(dial bench.Dial) bench.Dial {
	return func(connected func(bool)) (bench.Client, error) {
		c, err := dial(connected)
		return watchedClient{c, w}, err
	}
}

type watchedClient struct {
	bench.Client
	w *ackWatch
}

// Start implements parley.Service.
func (c watchedClient) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	sent := time.Now()
	c.Client.Start(ctx, r, func(res parley.Result, err error) {
		after := c.w.after.Load()
		if err == nil && res.Err() == nil && after != nil && sent.After(*after) && c.w.after.CompareAndSwap(after, nil) {
			c.w.acked <- time.Now()
		}
		done(res, err)
	})
}
