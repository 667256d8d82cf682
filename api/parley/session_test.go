package parley_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// newFake returns a Fake with a user u.
func newFake(t *testing.T) *parleytest.Fake {
	t.Helper()
	f := parleytest.NewFake()
	t.Cleanup(f.Close)
	if _, err := parley.Do(t.Context(), f, parley.Request{Command: parley.CreateUser{Name: "u"}}); err != nil {
		t.Fatal(err)
	}
	return f
}

func bodies(t *testing.T, f *parleytest.Fake) []string {
	t.Helper()
	var got []string
	q := parley.Inbox{User: "u"}
	for {
		r, err := f.Get(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range r.Messages {
			got = append(got, m.Body)
			q.After = m.ID
		}
		if !r.More {
			return got
		}
	}
}

func text(body any) parley.Send { return parley.Send{To: "u", Body: fmt.Sprint(body)} }

func inSession(r parley.Request) bool { return r.Session.Index() != 0 }

// outcome holds the arguments of a done callback.
type outcome struct {
	n   int
	r   parley.Result
	err error
}

// faultInjector generates at random the faults that a change of the leader can cause.
type faultInjector struct {
	mu     sync.Mutex
	rng    *rand.Rand
	unruly bool // the outcome may never come
}

func (w *faultInjector) judge(r parley.Request) parleytest.Fault {
	w.mu.Lock()
	defer w.mu.Unlock()
	var f parleytest.Fault
	switch n := w.rng.IntN(100); {
	case n < 10:
		f.Err = parley.Errorf(parley.CodeNotLeader, "")
	case n < 15:
		f.Err = parley.Errorf(parley.CodeOverloaded, "")
	case n < 25:
		f.Err, f.Applied = parley.Errorf(parley.CodeInterrupted, ""), w.rng.IntN(2) == 0
	case n < 30:
		f.Err, f.Applied = errors.New("an error that says nothing"), w.rng.IntN(2) == 0
	case n < 33 && w.unruly:
		f.Hold = make(chan struct{})
	}
	if f.Hold == nil && w.rng.IntN(3) > 0 {
		hold := make(chan struct{})
		time.AfterFunc(time.Duration(1+w.rng.IntN(20))*time.Millisecond, func() { close(hold) })
		f.Hold = hold
	}
	return f
}

func (w *faultInjector) chance(percent int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rng.IntN(100) < percent
}

// TestSessionOnceInOrder: whatever happens to requests and answers in transit, every
// acknowledged command takes effect exactly once, in the order in which they were started.
func TestSessionOnceInOrder(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t)
				w := &faultInjector{rng: rand.New(rand.NewPCG(seed, 1)), unruly: seed%3 == 1}
				f.OnStart(w.judge)
				s := parley.NewSession(f)
				const n = 120
				outcomes := make(chan outcome, n)
				for i := range n {
					ctx := t.Context()
					if w.unruly {
						var cancel context.CancelFunc
						ctx, cancel = context.WithTimeout(ctx, 500*time.Millisecond)
						defer cancel()
					}
					s.Start(ctx, text(i), func(r parley.Result, err error) { outcomes <- outcome{i, r, err} })
					if seed%3 == 2 && i%40 == 20 {
						f.ForgetSessions()
					}
					if w.chance(5) {
						time.Sleep(15 * time.Millisecond) // virtual time: some outcomes come
					}
				}
				acknowledged := make(map[int]bool)
				for range n {
					o := <-outcomes
					switch code := parley.CodeOf(o.err); {
					case o.err == nil && o.r.Code == parley.CodeOK:
						acknowledged[o.n] = true
					case w.unruly && (code == parley.CodeNoQuorum || code == parley.CodeOverloaded):
					case seed%3 == 2 && code == parley.CodeOutcomeUnknown:
					default:
						t.Errorf("command %d: %+v, %v", o.n, o.r, o.err)
					}
				}
				if seed%3 == 0 && len(acknowledged) != n {
					t.Errorf("%d of %d acknowledged", len(acknowledged), n)
				}
				checkHistory(t, bodies(t, f), acknowledged)
			})
		})
	}
}

// checkHistory checks that got is ascending and contains every acknowledged command.
func checkHistory(t *testing.T, got []string, acknowledged map[int]bool) {
	t.Helper()
	last := -1
	for _, body := range got {
		n, err := strconv.Atoi(body)
		if err != nil || n <= last {
			t.Fatalf("%q after %d in %q", body, last, got)
		}
		last = n
		delete(acknowledged, n)
	}
	if len(acknowledged) > 0 {
		t.Errorf("acknowledged but not there: %v", acknowledged)
	}
}

// TestSessionGoesOnAfterGivingUp: the sequence number of a canceled command is reported as
// answered, so that it does not block later commands.
func TestSessionGoesOnAfterGivingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		s := parley.NewSession(f)
		f.OnStart(func(r parley.Request) parleytest.Fault {
			if inSession(r) && r.Command == text("lost") {
				return parleytest.Fault{Err: parley.Errorf(parley.CodeNotLeader, "")}
			}
			return parleytest.Fault{}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		lost := make(chan error, 1)
		s.Start(ctx, text("lost"), func(_ parley.Result, err error) { lost <- err })
		r, err := s.Do(t.Context(), text("kept"))
		if err != nil || r.Code != parley.CodeOK {
			t.Fatalf("the command behind: %+v, %v", r, err)
		}
		if err := <-lost; parley.CodeOf(err) != parley.CodeNoQuorum {
			t.Errorf("the one given up: %v", err)
		}
		if got := bodies(t, f); !slices.Equal(got, []string{"kept"}) {
			t.Errorf("arrived: %q", got)
		}
	})
}

// TestSessionResendsTogether: commands that wait for a leader are retried together, in order
// and once per round, rather than each on a timer of its own.
func TestSessionResendsTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		s := parley.NewSession(f)
		if _, err := s.Do(t.Context(), text("first")); err != nil {
			t.Fatal(err)
		}
		var mu sync.Mutex
		down := true
		starts := 0
		f.OnStart(func(r parley.Request) parleytest.Fault {
			mu.Lock()
			defer mu.Unlock()
			if !inSession(r) {
				return parleytest.Fault{}
			}
			starts++
			if down {
				return parleytest.Fault{Err: parley.Errorf(parley.CodeNotLeader, "")}
			}
			return parleytest.Fault{}
		})
		const n = 500
		done := make(chan error, n)
		for i := range n {
			s.Start(t.Context(), text(i), func(_ parley.Result, err error) { done <- err })
		}
		mu.Lock()
		if starts != 1 {
			t.Errorf("%d starts before the first back-off is over", starts)
		}
		mu.Unlock()
		time.Sleep(3 * time.Second)
		mu.Lock()
		down = false
		// At best, each wait is half of the back-off. Then ten rounds take 511.5 ms, and each later one takes 320 ms.
		const rounds = 10 + (3000-511)/320
		if starts > 1+rounds*n {
			t.Errorf("%d starts of %d commands in 3 s without a leader", starts, n)
		}
		starts = 0
		mu.Unlock()
		begin := time.Now()
		for range n {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(begin); d > 700*time.Millisecond {
			t.Errorf("answered %v after the leader came", d)
		}
		if starts != n {
			t.Errorf("%d starts of %d commands with a leader", starts, n)
		}
		// The next trouble starts with a short back-off again.
		down = true
		time.AfterFunc(time.Millisecond, func() { mu.Lock(); down = false; mu.Unlock() })
		begin = time.Now()
		if _, err := s.Do(t.Context(), text("x")); err != nil || time.Since(begin) > 20*time.Millisecond {
			t.Errorf("a short trouble took %v, %v", time.Since(begin), err)
		}
	})
}

// TestSessionOver: commands that cannot have taken effect move to a new session, in order and
// ahead of later ones. The others fail with an unknown outcome.
func TestSessionOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		s := parley.NewSession(f)
		if _, err := s.Do(t.Context(), text("first")); err != nil {
			t.Fatal(err)
		}
		f.ForgetSessions()
		interrupted := false
		f.OnStart(func(r parley.Request) parleytest.Fault {
			switch {
			case r.Command == text("unknown") && !interrupted:
				interrupted = true
				return parleytest.Fault{Err: parley.Errorf(parley.CodeInterrupted, "")}
			case r.Command == text("slow"):
				hold := make(chan struct{})
				time.AfterFunc(50*time.Millisecond, func() { close(hold) })
				return parleytest.Fault{Hold: hold}
			}
			return parleytest.Fault{}
		})
		outcomes := make(chan outcome, 4)
		for i, body := range []string{"slow", "unknown", "a", "b"} {
			s.Start(t.Context(), text(body), func(r parley.Result, err error) { outcomes <- outcome{i, r, err} })
		}
		for range 4 {
			o := <-outcomes
			want := parley.CodeOK
			if o.n == 1 {
				want = parley.CodeOutcomeUnknown
			}
			if got := parley.CodeOf(o.err); got != want || o.r.Code != parley.CodeOK {
				t.Errorf("command %d: %+v, %v", o.n, o.r, o.err)
			}
		}
		if got, want := bodies(t, f), []string{"first", "slow", "a", "b"}; !slices.Equal(got, want) {
			t.Errorf("arrived: %q, want %q", got, want)
		}
	})
}

// TestSessionOverCanceled: a command given up while its session is being
// replaced neither holds up the others nor takes a number in the new session.
func TestSessionOverCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		s := parley.NewSession(f)
		if _, err := s.Do(t.Context(), text("first")); err != nil {
			t.Fatal(err)
		}
		f.ForgetSessions()
		var seqs []uint64
		f.OnStart(func(r parley.Request) parleytest.Fault {
			if r.Command == text("never") {
				return parleytest.Fault{Hold: make(chan struct{})}
			}
			if inSession(r) {
				seqs = append(seqs, r.Seq-r.Answered)
			}
			return parleytest.Fault{}
		})
		long, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		outcomes := make(chan outcome, 4)
		for i, c := range []struct {
			ctx  context.Context
			body string
		}{{long, "never"}, {t.Context(), "a"}, {short, "given up"}, {t.Context(), "b"}} {
			s.Start(c.ctx, text(c.body), func(r parley.Result, err error) { outcomes <- outcome{i, r, err} })
		}
		for range 4 {
			o := <-outcomes
			want := parley.CodeOK
			if o.n%2 == 0 {
				want = parley.CodeNoQuorum
			}
			if got := parley.CodeOf(o.err); got != want {
				t.Errorf("command %d: %+v, %v", o.n, o.r, o.err)
			}
		}
		if got, want := bodies(t, f), []string{"first", "a", "b"}; !slices.Equal(got, want) {
			t.Errorf("arrived: %q, want %q", got, want)
		}
		if _, err := s.Do(t.Context(), text("c")); err != nil {
			t.Error(err)
		}
		if last := seqs[len(seqs)-1]; last != 1 {
			t.Errorf("the last command is %d ahead of what is answered", last)
		}
	})
}

// TestSessionHonoursContexts: whatever a command waits for, its context ends it.
func TestSessionHonoursContexts(t *testing.T) {
	never := func(parley.Request) parleytest.Fault { return parleytest.Fault{Hold: make(chan struct{})} }
	notLeader := func(parley.Request) parleytest.Fault {
		return parleytest.Fault{Err: parley.Errorf(parley.CodeNotLeader, "")}
	}
	for _, c := range []struct {
		name  string
		open  bool // the session is open before the trouble begins
		busy  bool // another command without a deadline is already waiting
		judge func(parley.Request) parleytest.Fault
	}{
		{"opening", false, false, never},
		{"another opens", false, true, never},
		{"opening is refused", false, true, notLeader},
		{"no answer", true, false, never},
		{"no answer to the one before", true, true, never},
		{"no leader", true, true, notLeader},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t)
				s := parley.NewSession(f)
				if c.open {
					if _, err := s.Do(t.Context(), text("first")); err != nil {
						t.Fatal(err)
					}
				}
				f.OnStart(c.judge)
				busy, endBusy := context.WithCancel(t.Context())
				defer endBusy()
				if c.busy {
					go s.Do(busy, text("busy"))
					synctest.Wait()
				}
				begin := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := s.Do(ctx, text("x")); parley.CodeOf(err) != parley.CodeNoQuorum {
					t.Errorf("at the deadline: %v", err)
				}
				if d := time.Since(begin); d != time.Second {
					t.Errorf("the deadline of 1 s took %v", d)
				}
				ctx, cancel = context.WithCancel(t.Context())
				time.AfterFunc(time.Second, cancel)
				if _, err := s.Do(ctx, text("x")); !errors.Is(err, context.Canceled) {
					t.Errorf("cancelled: %v", err)
				}
				if _, err := s.Do(ctx, text("x")); !errors.Is(err, context.Canceled) {
					t.Errorf("cancelled before the start: %v", err)
				}
				if d := time.Since(begin); d != 2*time.Second {
					t.Errorf("all took %v", d)
				}
			})
		})
	}
}

// TestSessionSharedContexts: canceling a context ends exactly the commands that were started
// with it or with a context derived from it.
func TestSessionSharedContexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		s := parley.NewSession(f)
		if _, err := s.Do(t.Context(), text("first")); err != nil {
			t.Fatal(err)
		}
		hold := make(chan struct{})
		f.OnStart(func(parley.Request) parleytest.Fault { return parleytest.Fault{Hold: hold} })
		one, endOne := context.WithCancel(t.Context())
		two, endTwo := context.WithCancel(t.Context())
		defer endTwo()
		ctxs := []context.Context{one, two, context.WithValue(one, new(int), 1), context.Background()}
		var mu sync.Mutex
		got := map[int]error{}
		start := func(from, to int) {
			for i := from; i < to; i++ {
				s.Start(ctxs[i%len(ctxs)], text(i), func(_ parley.Result, err error) {
					mu.Lock()
					defer mu.Unlock()
					got[i] = err
				})
			}
		}
		count := func(want int) {
			t.Helper()
			synctest.Wait()
			if len(got) != want {
				t.Fatalf("%d outcomes, want %d", len(got), want)
			}
		}
		start(0, 40)
		count(0)
		endOne()
		count(20)
		start(40, 80)
		count(40) // those of the context that has ended, at once
		close(hold)
		count(80)
		for i, err := range got {
			if ended := ctxs[i%len(ctxs)].Err() != nil; ended != errors.Is(err, context.Canceled) || !ended && err != nil {
				t.Errorf("command %d: %v", i, err)
			}
		}
	})
}

func TestSessionErrorsThatStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		s := parley.NewSession(f)
		f.OnStart(func(r parley.Request) parleytest.Fault {
			if r.Command == text("bad") {
				return parleytest.Fault{Err: parley.Errorf(parley.CodeUnsupported, "no such thing")}
			}
			return parleytest.Fault{}
		})
		if _, err := s.Do(t.Context(), text("bad")); parley.CodeOf(err) != parley.CodeUnsupported {
			t.Errorf("got %v", err)
		}
		if r, err := s.Do(t.Context(), text("good")); err != nil || r.Code != parley.CodeOK {
			t.Errorf("the next command: %+v, %v", r, err)
		}
	})
}

// TestSessionTellsWhetherSent: the error of a canceled command says whether the command may
// still take effect.
func TestSessionTellsWhetherSent(t *testing.T) {
	lost := parley.Errorf(parley.CodeInterrupted, "")
	notLeader := parley.Errorf(parley.CodeNotLeader, "")
	for _, c := range []struct {
		name    string
		faults  []parleytest.Fault // of the attempts; the last one repeats
		notSent bool
	}{
		{"refused", []parleytest.Fault{{Err: notLeader}}, true},
		{"lost", []parleytest.Fault{{Err: lost}}, false},
		{"lost, then refused", []parleytest.Fault{{Err: lost}, {Err: notLeader}}, false},
		{"not answered", nil, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t)
				s := parley.NewSession(f)
				if _, err := s.Do(t.Context(), text("first")); err != nil {
					t.Fatal(err)
				}
				attempts := 0
				f.OnStart(func(parley.Request) parleytest.Fault {
					attempts++
					if c.faults == nil {
						return parleytest.Fault{Hold: make(chan struct{})}
					}
					return c.faults[min(attempts, len(c.faults))-1]
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := s.Do(ctx, text("x"))
				if parley.CodeOf(err) != parley.CodeNoQuorum || parley.NotApplied(err) != c.notSent {
					t.Errorf("%v, not applied: %v", err, parley.NotApplied(err))
				}
			})
		})
	}
}

// nodeRefuses is a service whose node refuses retries by itself, because the login has ended.
type nodeRefuses struct {
	parley.Service
	code parley.Code
}

func (n nodeRefuses) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	n.Service.Start(ctx, r, func(result parley.Result, err error) {
		if parley.CodeOf(err) == parley.CodeNotLeader {
			result, err = parley.Result{Code: n.code}, nil
		}
		done(result, err)
	})
}

// TestSessionRefusedRetry: a node that refuses a retry does not know whether an earlier attempt
// took effect.
func TestSessionRefusedRetry(t *testing.T) {
	for _, code := range []parley.Code{parley.CodeUnauthenticated, parley.CodePermissionDenied} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake(t)
			s := parley.NewSession(nodeRefuses{f, code})
			for attempts, want := range map[int]parley.Code{1: code, 2: parley.CodeOutcomeUnknown} {
				f.OnStart(func(parley.Request) parleytest.Fault {
					if attempts--; attempts == 0 {
						return parleytest.Fault{Err: parley.Errorf(parley.CodeNotLeader, "")}
					}
					return parleytest.Fault{Err: parley.Errorf(parley.CodeInterrupted, ""), Applied: true}
				})
				r, err := s.Do(t.Context(), text("x"))
				if got := max(r.Code, parley.CodeOf(err)); got != want {
					t.Errorf("%v, %v, want %v", r.Code, err, want)
				}
			}
		})
	}
}

// TestSessionForgets: the watermark follows, so that the service need not keep replies.
func TestSessionForgets(t *testing.T) {
	f := newFake(t)
	s := parley.NewSession(f)
	for i := range uint64(5) {
		f.OnStart(func(r parley.Request) parleytest.Fault {
			if inSession(r) && (r.Seq != i+1 || r.Answered != i) {
				t.Errorf("command %d is number %d with %d answered", i+1, r.Seq, r.Answered)
			}
			return parleytest.Fault{}
		})
		if _, err := s.Do(t.Context(), text(i)); err != nil {
			t.Fatal(err)
		}
	}
}

func BenchmarkSessionStart(b *testing.B) {
	f := parleytest.NewFake()
	defer f.Close()
	s := parley.NewSession(f)
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	b.ReportAllocs()
	for b.Loop() {
		s.Start(ctx, parley.Ack{User: "nobody"}, func(parley.Result, error) {})
	}
}

// BenchmarkSessionWindow keeps 256 commands with the same context pending.
func BenchmarkSessionWindow(b *testing.B) {
	f := parleytest.NewFake()
	defer f.Close()
	s := parley.NewSession(later{f, make(chan func(), 256)})
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	b.ReportAllocs()
	for b.Loop() {
		s.Start(ctx, parley.Ack{User: "nobody"}, func(parley.Result, error) {})
	}
}

// later is a service that answers in order, each command when 256 more have come.
type later struct {
	parley.Service
	kept chan func()
}

func (l later) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if r.Session.Index() == 0 {
		l.Service.Start(ctx, r, done)
		return
	}
	if len(l.kept) == cap(l.kept) {
		(<-l.kept)()
	}
	l.kept <- func() { done(parley.Result{}, nil) }
}
