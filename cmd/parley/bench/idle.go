package bench

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench/load"
	"github.com/parley-chat/parley/internal/pause"
)

// idleConn is a connection that does nothing.
type idleConn struct {
	client Client
	lost   atomic.Bool
}

// idle makes the connections, keeps them for the duration, and counts those that were
// never lost. The rate and the latencies are those of making them.
func (r *run) idle(ctx context.Context) error {
	if err := r.sample(ctx, &r.before); err != nil {
		return err
	}
	conns := make([]*idleConn, r.cfg.Senders)
	defer func() {
		_ = load.Parallel(context.Background(), 64, len(conns), func(_ context.Context, i int) error {
			if conns[i] != nil {
				_ = conns[i].client.Close()
			}
			return nil
		})
	}()
	r.m = newMeter(0, time.Hour*24*365)
	stop := r.m.follow(r.cfg.Progress)
	opening, cancel := context.WithTimeout(ctx, r.connectTimeout())
	err := load.Parallel(opening, 64, len(conns), func(ctx context.Context, i int) (err error) {
		conns[i], err = r.openIdle(ctx, i)
		return err
	})
	cancel()
	stop()
	if err == nil {
		pause.For(ctx, r.cfg.Duration)
		err = r.sample(ctx, &r.after)
	}
	for _, c := range conns {
		if c == nil {
			continue
		}
		r.opened++
		if !c.lost.Load() {
			r.stayed++
		}
	}
	return err
}

// openIdle makes a client and waits until it is connected.
func (r *run) openIdle(ctx context.Context, i int) (*idleConn, error) {
	c := new(idleConn)
	connected := make(chan struct{})
	first := sync.OnceFunc(func() { close(connected) })
	start := r.m.now()
	var err error
	c.client, err = r.cfg.Dial(func(yes bool) {
		if yes {
			first()
			return
		}
		c.lost.Store(true)
		r.connected(false)
	})
	if err != nil {
		return nil, err
	}
	select {
	case <-connected:
		r.m.shard(i).completed(kindRead, start, r.m.now())
		return c, nil
	case <-ctx.Done():
		defer c.client.Close()
		if ctx.Err() == context.Canceled {
			return nil, ctx.Err()
		}
		return nil, load.Explain(c.client, parley.Errorf(parley.CodeNoQuorum, "connection %d was not made in time", i+1))
	}
}
