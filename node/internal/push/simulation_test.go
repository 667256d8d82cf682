package push

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

var (
	schedules = flag.Int("schedules", 12, "`number` of random schedules in a search")
	firstSeed = flag.Uint64("seed", 1, "`seed` of the first schedule")
)

// simulation is the cluster on which a random schedule runs. Only the goroutine of the test acts, and only while
// all others are blocked.
type simulation struct {
	*testing.T
	seed     uint64
	rand     *rand.Rand
	clock    clusterClock
	dir      string
	state    *fsm.FSM // of the leader, which restarts
	follower *fsm.FSM // applies the same entries, and never restarts
	network  http.RoundTripper
	browsers *pushservice.Service
	stop     func() // stops the leader; nil while there is none
	trace    []string
	elected  atomic.Pointer[time.Time] // when the latest leader began

	// A search may set these before start.
	commitTakes time.Duration                                  // for the leader's own commands
	onProgress  func(p fsm.NotificationProgress, crashes bool) // called after each of them

	mu         sync.Mutex     // guards the fields below, and orders the log
	statuses   map[string]int // how the push service answers, by user; 0 is never
	crashAfter int            // the leader crashes at its command with this number from now; 0: never
	crashLate  bool           // that command is committed, but the leader does not learn it
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	return &simulation{
		T: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), dir: t.TempDir(), browsers: pushservice.New(t),
		statuses: make(map[string]int), onProgress: func(fsm.NotificationProgress, bool) {},
	}
}

// start starts the cluster. network gets the requests to push services, and onEvents what readers see.
func (s *simulation) start(network http.RoundTripper, onEvents func([]fsm.Event)) {
	s.network = network
	s.state, s.follower = s.open(s.dir, nil), s.open(s.TempDir(), onEvents)
	var b fsm.Batch
	b.AddSetTicketKey("key")
	s.apply(&b)
	s.setPushHosts("push.test")
	s.lead()
	time.Sleep(s.commitTakes) // the leader creates the key for browsers
	synctest.Wait()
}

var admin = &parley.Actor{Root: true}

func (s *simulation) open(dir string, onEvents func([]fsm.Event)) *fsm.FSM {
	state, err := fsm.Open(fsm.Config{Dir: dir, Now: s.clock.now, OnEvents: onEvents, CheckpointEvery: 24 * time.Hour})
	if err != nil {
		s.Fatal(err)
	}
	return state
}

func (s *simulation) close() {
	s.crash()
	if err := errors.Join(s.state.Close(), s.follower.Close()); err != nil {
		s.Error(err)
	}
	if s.Failed() {
		s.Logf("seed %d:\n%s", s.seed, strings.Join(s.trace, "\n"))
	}
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func (s *simulation) note(format string, args ...any) {
	s.trace = append(s.trace, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

func (s *simulation) setStatus(user string, status int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.statuses[user] = status
	return status
}

func (s *simulation) setPushHosts(hosts parley.PushHosts) {
	s.do(admin, parley.SetPolicy{Change: parley.Policy{PushHosts: hosts}.AsChange()})
}

func (s *simulation) setDiskFull(full bool) {
	s.note("disk full: %v", full)
	var b fsm.Batch
	b.AddSetLimits(fsm.Limits{DiskFull: full})
	s.apply(&b)
}

func (s *simulation) login(user string) *parley.Actor {
	a, _ := s.state.Account(user)
	return &parley.Actor{User: user, Incarnation: a.Incarnation, Credential: a.Changed}
}

// do runs a command, which may be refused.
func (s *simulation) do(as *parley.Actor, c parley.Command) parley.Result {
	synctest.Wait()
	var b fsm.Batch
	r, answered := b.Add(parley.Request{As: as, Command: c})
	if !answered {
		r = s.apply(&b)
	}
	s.note("%.200s: %v %v", strings.ReplaceAll(fmt.Sprintf("%T%+v", c, c), "\n", " "), r.Code, r.Message)
	return r
}

func (s *simulation) apply(b *fsm.Batch) parley.Result {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry := &raft.Log{Index: s.state.Applied() + 1, Term: 1, Data: b.Encode(s.clock.now())}
	s.follower.Apply(entry)
	return s.state.Apply(entry).(fsm.Results).At(0)
}

// lead starts a leader. When one crashes at a command, the next takes over a second later.
func (s *simulation) lead() {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			s.elected.Store(new(time.Now()))
			sender := New(Config{
				State: s.state, Now: s.clock.now, WebURL: "https://chat.test", Peers: noPeers,
				Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(), transport: s.network,
			})
			_ = sender.Run(ctx, func(p fsm.NotificationProgress) error { return s.store(ctx, p) }) // the error is the crash
			pause.For(ctx, time.Second)
		}
	})
	s.stop = func() { cancel(); running.Wait() }
}

func (s *simulation) crash() {
	if s.stop != nil {
		s.stop()
		s.stop = nil
	}
}

func (s *simulation) store(ctx context.Context, p fsm.NotificationProgress) error {
	if !pause.For(ctx, s.commitTakes) {
		return ctx.Err()
	}
	s.mu.Lock()
	crashes, late := s.crashAfter == 1, s.crashLate
	s.crashAfter = max(0, s.crashAfter-1)
	s.mu.Unlock()
	if !crashes || late {
		var b fsm.Batch
		b.AddProgress(p)
		s.apply(&b)
	}
	s.onProgress(p, crashes)
	if crashes {
		return errors.New("leadership lost")
	}
	return nil
}

// crashSoon makes the leader crash at one of its next commands.
func (s *simulation) crashSoon() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.crashAfter, s.crashLate = 1+s.rand.IntN(4), s.rand.IntN(2) == 0
	s.note("the leader will crash at its command %d, committed: %v", s.crashAfter, s.crashLate)
}

func (s *simulation) restart() {
	s.note("a restart from the checkpoint")
	s.crash()
	if err := s.state.Close(); err != nil {
		s.Fatal(err)
	}
	s.state = s.open(s.dir, nil)
	s.lead()
}

// respond answers a request with a status, or never if that is 0.
func respond(r *http.Request, status int) (*http.Response, error) {
	if status == 0 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	resp := httptest.NewRecorder()
	resp.WriteHeader(status)
	return resp.Result(), nil
}

func (s *simulation) checkSameState() {
	var digests [2]string
	for i, state := range []*fsm.FSM{s.state, s.follower} {
		_, digest, err := state.Digest()
		if err != nil {
			s.Fatal(err)
		}
		digests[i] = digest
	}
	if digests[0] != digests[1] {
		s.Fatal("the node that has restarted has another state")
	}
}
