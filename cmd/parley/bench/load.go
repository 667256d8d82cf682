package bench

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench/load"
	"github.com/parley-chat/parley/internal/pause"
)

// load runs senders and readers until the time is up.
func (r *run) load(ctx context.Context) error {
	end, cancel := context.WithCancel(context.WithoutCancel(ctx)) // stops the readers and the acknowledgements
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()

	defer r.closeSenders()
	if err := r.openSenders(ctx); err != nil {
		return err
	}
	if r.cfg.Mode.HasReaders() {
		if err := r.startReaders(ctx, end, &background); err != nil {
			return err
		}
	} else {
		background.Go(func() { r.acknowledge(end) })
	}

	r.m.begin()
	stop, cancelStop := context.WithTimeout(ctx, r.m.end())
	defer cancelStop()
	defer context.AfterFunc(ctx, r.m.cut)()
	stopFollowing := r.m.follow(r.cfg.Progress)
	defer stopFollowing()
	var senders sync.WaitGroup
	for _, s := range r.senders {
		senders.Go(func() { s.run(stop) })
	}
	<-stop.Done()
	err := r.sample(ctx, &r.after)
	senders.Wait()
	return err
}

// connectTimeout is how long connecting all senders may take.
func (r *run) connectTimeout() time.Duration {
	return r.cfg.Timeout + time.Duration(r.cfg.Senders)*10*time.Millisecond
}

// openSenders connects all senders and opens their sessions.
func (r *run) openSenders(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.connectTimeout())
	defer cancel()
	r.senders = make([]*sender, r.cfg.Senders)
	return load.Parallel(ctx, 64, r.cfg.Senders, func(ctx context.Context, i int) (err error) {
		r.senders[i], err = r.newSender(ctx, i)
		return err
	})
}

func (r *run) closeSenders() {
	_ = load.Parallel(context.Background(), 64, len(r.senders), func(_ context.Context, i int) error {
		if s := r.senders[i]; s != nil {
			s.close()
		}
		return nil
	})
}

// sender issues commands on one connection and session, with up to Config.Window of them pending.
type sender struct {
	r       *run
	index   int
	shard   *shard
	client  Client
	session *parley.Session
	ops     []op
	free    chan *op      // the ops without a pending command
	first   time.Duration // when the first command is due
	every   time.Duration // time between two commands; 0: as fast as possible
	box     int           // index of the first command's mailbox

	end     context.Context // ends when the sender is closed, and with it the pending queries
	cancel  context.CancelFunc
	queries sync.WaitGroup
}

// newSender connects a sender and opens its session.
func (r *run) newSender(ctx context.Context, i int) (*sender, error) {
	c, err := r.cfg.Dial(r.connected)
	if err != nil {
		return nil, err
	}
	s := &sender{
		r: r, index: i, shard: r.m.shard(i), client: c, session: parley.NewSession(c),
		ops: make([]op, r.cfg.Window), free: make(chan *op, r.cfg.Window),
		box: i * r.cfg.Users / r.cfg.Senders,
	}
	s.end, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	for j := range s.ops {
		o := &s.ops[j]
		o.s, o.slot = s, j
		o.done = o.outcome
		s.free <- o
	}
	if r.cfg.Rate > 0 {
		s.every = time.Duration(float64(time.Second) * float64(r.cfg.Senders) / r.cfg.Rate)
		s.first = s.every * time.Duration(i) / time.Duration(r.cfg.Senders)
	}
	if r.cfg.Mode == List {
		_, err = c.Get(ctx, parley.Inbox{User: r.boxes[0].name, Limit: -1}) // waits for the connection
	} else {
		_, err = s.session.Do(ctx, parley.Ack{User: r.boxes[s.box].name}) // a no-op that opens the session
	}
	if err != nil {
		err = load.Explain(c, err)
		s.close()
		return nil, fmt.Errorf("connect sender %d: %w", i+1, err)
	}
	return s, nil
}

// close fails all pending commands and waits for them.
func (s *sender) close() {
	s.cancel()
	_ = s.client.Close()
	s.queries.Wait()
}

// run begins commands until stop ends. Then it waits for the pending ones.
func (s *sender) run(stop context.Context) {
	m := s.r.m
	for n := 0; ; n++ {
		var o *op
		select {
		case o = <-s.free:
		case <-stop.Done():
			s.addBehind(n)
			s.wait()
			return
		}
		now := m.now()
		start := now
		if s.every > 0 {
			start = s.due(n)
			now = max(now, start)
			if !pause.For(stop, start-m.now()) {
				now = m.end()
			}
		}
		if now >= m.end() {
			s.free <- o
			s.addBehind(n)
			s.wait()
			return
		}
		o.begin(n, start)
	}
}

// due returns when the nth command is to begin.
func (s *sender) due(n int) time.Duration { return s.first + time.Duration(n)*s.every }

// addBehind counts the commands from the nth on that were due and not begun.
func (s *sender) addBehind(n int) {
	if s.every == 0 {
		return
	}
	m := s.r.m
	for end := min(m.end(), m.now()); s.due(n) < end; n++ {
		s.shard.behind(s.r.kind(n), s.due(n))
	}
}

// wait waits for the pending commands. After the timeout, it fails the rest.
func (s *sender) wait() {
	ctx, cancel := context.WithTimeout(context.Background(), s.r.cfg.Timeout)
	defer cancel()
	for range s.ops {
		select {
		case <-s.free:
		case <-ctx.Done():
			s.close()
			for i := range s.ops {
				s.ops[i].failUndelivered()
			}
			return
		}
	}
}
