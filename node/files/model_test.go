package files

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

var (
	schedules = flag.Uint64("schedules", 100, "number of random schedules in TestModel")
	seed      = flag.Uint64("seed", 1, "of the first schedule (0 = random)")
)

// TestRaces runs the shortest schedule for each race of ADR 102. The world checks the invariants at each step.
func TestRaces(t *testing.T) {
	for name, race := range map[string]func(w *world, a, b, c *server){
		"power is lost after the answer": func(w *world, a, b, c *server) {
			commit := w.ask(a, w.upload(a, c))
			w.losePower(b)
			commit()
		},
		"killed after the rename": func(w *world, a, b, c *server) {
			b.dieIn = 2
			f := w.upload(a)
			w.start(b, 0)
			w.losePower(c)
			commit := w.ask(a, f)
			w.losePower(b)
			if commit() == 0 || !b.durable(f) {
				w.fail("the node has said that it has the file")
			}
		},
		"the voters change before the log": func(w *world, a, b, c *server) {
			commit := w.ask(a, w.upload(a, c))
			w.must(w.change(a, b, false)())
			commit()
		},
		"a node comes back empty": func(w *world, a, b, c *server) {
			w.loseDisk(b)
			w.newServer(string(b.Address))
			w.ask(a, w.upload(a, c))()
		},
		"the last message is deleted": func(w *world, a, b, c *server) {
			f := w.upload(a)
			first, commit := w.ask(a, f)(), w.ask(a, f)
			w.redact(first)
			w.catchUp(a, b)
			w.reconcile(a, b)
			commit()
		},
		"clocks are ahead": func(w *world, a, b, c *server) {
			commit := w.ask(a, w.upload(a))
			a.clock, b.clock = 3*time.Hour, 3*time.Hour
			w.reconcile(a, b)
			commit()
		},
		"the message is late": func(w *world, a, b, c *server) {
			commit := w.ask(a, w.upload(a))
			w.pass(3 * time.Hour)
			w.catchUp(a, b)
			w.reconcile(a, b)
			commit()
		},
		"empty nodes get votes": func(w *world, a, b, c *server) {
			w.ask(a, w.upload(a, c))()
			for _, name := range []string{"n3", "n4"} {
				s := w.join(w.newServer(name))
				w.catchUp(w.servers...)
				w.change(a, s, true)()
			}
		},
		"the nodes with the file are removed": func(w *world, a, b, c *server) {
			w.ask(a, w.upload(a, c))()
			for _, s := range []*server{a, b} {
				w.catchUp(w.servers...)
				w.change(c, s, false)()
			}
		},
		"two changes follow one check": func(w *world, a, b, c *server) {
			w.ask(a, w.upload(a, c))()
			w.catchUp(w.servers...)
			first, second := w.change(c, a, false), w.change(c, b, false)
			w.must(first())
			second()
		},
		"a node lags": func(w *world, a, b, c *server) {
			w.ask(a, w.upload(a, c))()
			for _, s := range []*server{b, a} {
				w.catchUp(a)
				w.change(a, s, false)()
			}
		},
		"a file is lost for good": func(w *world, a, b, c *server) {
			w.ask(a, w.upload(a, c))()
			w.catchUp(c)
			first := w.recover(c)
			second := w.join(w.newServer("n0"))
			w.catchUp(first)
			w.must(w.change(first, second, true)())
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 3, func(w *world) {
				race(w, w.servers[0], w.servers[1], w.servers[2])
				w.rest()
			})
		})
	}
}

// TestModel searches random schedules for one that loses a file, or never deletes one.
func TestModel(t *testing.T) {
	t.Parallel()
	first := *seed
	if first == 0 {
		first = rand.Uint64N(1 << 40)
	}
	happened := make(map[string]int)
	for n := range *schedules {
		rng := rand.New(rand.NewPCG(first+n, 0))
		inWorld(t, 1+rng.IntN(5), func(w *world) {
			w.note("-seed %d", first+n)
			(&schedule{world: w, rng: rng, happened: happened}).run()
		})
	}
	t.Logf("%d schedules: %v", *schedules, happened)
	if *schedules >= 100 && (happened["messages"] == 0 || happened["changes"] == 0) {
		t.Error("too little has happened")
	}
}

type schedule struct {
	*world
	rng      *rand.Rand
	happened map[string]int

	files    []parley.File
	messages []parley.MessageID
	late     []func() // on their way into the log
}

func (x *schedule) run() {
	var events []func(*server) // each schedule has its own preferences
	for _, e := range []func(*server){x.wait, x.send, x.send, x.sendAgain, x.arrive, x.delete, x.apply, x.apply, x.crash, x.replace, x.vote, x.vote} {
		events = append(events, slices.Repeat([]func(*server){e}, pick(x, []int{0, 1, 2, 2, 3, 10}))...)
	}
	for range 20 + x.rng.IntN(150) {
		switch s := pick(x, x.servers); {
		case s.gone:
		case !runs(s):
			x.start(s, s.state.Applied()-min(s.state.Applied(), x.rng.Uint64N(4)))
		default:
			pick(x, append(events, x.apply))(s)
		}
		x.check()
	}
	x.rest()
}

func pick[T any](x *schedule, from []T) T { return from[x.rng.IntN(len(from))] }

func (x *schedule) some() []*server {
	return slices.DeleteFunc(slices.Clone(x.servers), func(*server) bool { return x.rng.IntN(4) > 0 })
}

// propose commits something to the log, either now or after an arbitrary delay.
func (x *schedule) propose(commit func()) {
	if x.most(runs) && x.rng.IntN(2) == 0 {
		commit()
	} else {
		x.late = append(x.late, commit)
	}
}

func (x *schedule) arrive(*server) {
	if len(x.late) > 0 && x.most(runs) {
		i := x.rng.IntN(len(x.late))
		x.late[i]()
		x.late = slices.Delete(x.late, i, i+1)
	}
}

func (x *schedule) wait(s *server) {
	s.clock = pick(x, []time.Duration{0, 0, 0, -time.Hour, 3 * time.Hour})
	x.propose(func() { x.pass(50 * time.Minute) })
}

func (x *schedule) send(s *server) {
	if len(x.files) >= 4 {
		return
	}
	if f, err := x.try(s, ofAnn(100), x.some()...); err == nil {
		x.files = append(x.files, f)
		x.sendAgain(s)
	}
}

func (x *schedule) sendAgain(leader *server) {
	if len(x.files) == 0 {
		return
	}
	commit := x.ask(leader, pick(x, x.files), x.some()...)
	x.propose(func() {
		if id := commit(); id != 0 {
			x.messages = append(x.messages, id)
			x.happened["messages"]++
		}
	})
}

func (x *schedule) delete(*server) {
	if len(x.messages) > 0 {
		x.propose(func() { x.redact(pick(x, x.messages)) })
	}
}

func (x *schedule) apply(s *server) {
	at := int(s.state.Applied())
	s.state.ApplyBatch(x.log[at:min(at+x.rng.IntN(12), len(x.log))])
	if x.rng.IntN(2) == 0 {
		x.without(x.some(), func() { x.reconcile(s) })
	}
}

func (x *schedule) crash(s *server) {
	x.happened["crashes"]++
	if x.rng.IntN(2) == 0 {
		x.losePower(s)
	} else {
		s.dieIn = 1 + x.rng.IntN(2)
	}
}

func (x *schedule) replace(s *server) {
	switch n := x.rng.IntN(20); {
	case len(x.servers) >= 8:
	case n == 0 && s.state.Applied() >= 2:
		x.recover(s)
		x.late = nil
		x.happened["recoveries"]++
	case n < 6 && x.most(func(o *server) bool { return o != s && !o.gone }):
		x.loseDisk(s)
		x.joinLater(x.newServer(string(s.Address)))
		x.happened["lost disks"]++
	case n < 12:
		x.joinLater(x.newServer(fmt.Sprint("n", len(x.servers))))
	}
}

func (x *schedule) joinLater(s *server) { x.propose(func() { x.join(s) }) }

func (x *schedule) vote(leader *server) {
	if leader.state.Applied() == 0 || x.rng.IntN(2) == 0 {
		x.catchUp(leader)
	}
	commit := x.change(leader, pick(x, x.servers), x.rng.IntN(3) > 0, x.some()...)
	x.propose(func() {
		if commit() == nil {
			x.happened["changes"]++
		}
	})
}
