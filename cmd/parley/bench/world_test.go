package bench_test

import (
	"context"
	"iter"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/framed"
	"github.com/parley-chat/parley/wire/mux"
)

// world is a fake service behind a real gateway.
type world struct {
	t        *testing.T
	fake     *parleytest.Fake
	gateway  transport.Protocol
	handlers sync.WaitGroup

	// What the fake was asked.
	sends, inboxes atomic.Int64
	mu             sync.Mutex
	conns          []net.Conn
	afters         map[string]int // Users by After
}

// slow is a service whose answers and messages come late or never. Each answer takes time, so that
// virtual time goes on.
type slow struct {
	parley.Service
	delay func(parley.Command) time.Duration // of outcomes; nil: 1 ms
	ended func(parley.Command)               // is called after a command took effect; nil: nothing
	show  func(parley.Message) bool          // nil: all
	push  time.Duration                      // delay of pushes
}

func (s slow) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if s.ended != nil {
		before := done
		done = func(res parley.Result, err error) {
			if err == nil && res.Code == parley.CodeOK {
				s.ended(r.Command)
			}
			before(res, err)
		}
	}
	d := time.Millisecond
	if s.delay != nil {
		d = s.delay(r.Command)
	}
	s.Service.Start(ctx, r, func(res parley.Result, err error) {
		time.AfterFunc(d, func() { done(res, err) })
	})
}

func (s slow) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	time.Sleep(time.Millisecond)
	return s.Service.Get(ctx, q)
}

func (s slow) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		for m, err := range s.Service.Watch(ctx, user, after) {
			if err == nil && s.show != nil && !s.show(m) {
				continue
			}
			if s.push > 0 {
				<-time.After(s.push)
			}
			if !yield(m, err) {
				return
			}
		}
	}
}

func newWorld(t *testing.T, how slow) *world {
	w := &world{t: t, fake: parleytest.NewFake(), afters: make(map[string]int)}
	t.Cleanup(w.fake.Close)
	how.Service = w.fake
	w.fake.OnStart(func(r parley.Request) parleytest.Fault {
		if _, ok := r.Command.(parley.Send); ok {
			w.sends.Add(1)
		}
		return parleytest.Fault{}
	})
	w.fake.OnGet(func(q parley.Query) error {
		switch q := q.(type) {
		case parley.Users:
			w.mu.Lock()
			w.afters[q.After]++
			w.mu.Unlock()
		case parley.Inbox:
			if q.Limit > 0 {
				w.inboxes.Add(1)
			}
		}
		return nil
	})
	w.gateway = framed.New("n1", mux.ServerConfig{Service: parleytest.For(how)}).Protocol()
	t.Cleanup(w.handlers.Wait)
	return w
}

// connect makes a connection in memory, because virtual time does not wait for sockets.
func (w *world) connect(context.Context, string, string) (net.Conn, error) {
	time.Sleep(time.Millisecond)
	near, far := net.Pipe()
	w.mu.Lock()
	w.conns = append(w.conns, far)
	w.mu.Unlock()
	w.handlers.Go(func() { w.gateway.Handle(w.t.Context(), far) })
	return near, nil
}

func (w *world) dial(connected func(bool)) (bench.Client, error) {
	return client.New(client.Config{Servers: []string{"n1:3000"}, Dial: w.connect, Events: func(e client.Event) {
		if connected != nil && (e.Kind == client.Connected || e.Kind == client.Lost) {
			connected(e.Kind == client.Connected)
		}
	}})
}

// run runs a load, which must succeed and leave no users and sessions.
func (w *world) run(cfg bench.Config) bench.Report {
	w.t.Helper()
	cfg.Dial = w.dial
	report, err := bench.Run(w.t.Context(), cfg)
	if err != nil {
		w.t.Fatalf("%v; report %+v", err, report)
	}
	w.checkClean()
	return report
}

func (w *world) checkClean() {
	w.t.Helper()
	res, err := w.fake.Get(context.Background(), parley.Users{})
	if err != nil || len(res.Names) > 0 {
		w.t.Errorf("users are left: %q, %v", res.Names, err)
	}
}
