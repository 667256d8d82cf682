package fsm

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

var schedules = flag.Int("schedules", 3000, "`number` of random schedules of TestSessionSchedules")

// TestSessionSchedules searches random schedules for a command that takes effect twice, out of
// order, or contrary to what the client was told. It runs the real client session against the real
// state machine, over a simulated network that delays and reorders requests and loses answers.
// Other clients cause sessions to be evicted, and sometimes the cluster is recovered from a backup.
func TestSessionSchedules(t *testing.T) {
	t.Parallel()
	f := start(t, Config{CheckpointEvery: time.Hour})
	outside, done := make(chan func() error), make(chan error)
	defer close(outside)
	go func() {
		for f := range outside {
			done <- f()
		}
	}()
	for seed := range *schedules {
		s := &schedule{
			testLog: newTestLog(t, f), rng: rand.New(rand.NewPCG(uint64(seed), 16)), outside: outside, done: done,
			user:     fmt.Sprint("u", seed),
			outcomes: make(map[int]string), lost: make(map[int]bool), ids: make(map[parley.MessageID]int),
		}
		s.limit(maxText)
		s.cmd(parley.CreateUser{Name: s.user})
		synctest.Test(t, func(*testing.T) { s.run() })
		if problem := s.check(); problem != "" {
			for _, line := range s.trace {
				t.Log(line)
			}
			t.Fatalf("seed %d: %s", seed, problem)
		}
		s.cmd(parley.DeleteUser{Name: s.user})
		f = s.f
	}
}

// schedule simulates one client, and the network between it and the state machine.
type schedule struct {
	parley.Service // left nil, because a session calls only Start
	*testLog
	rng     *rand.Rand
	user    string
	trace   []string
	cancels []context.CancelFunc // one for each command that was started
	outside chan func() error    // runs functions outside the synctest bubble
	done    chan error           // receives the results of those functions
	backup  []byte               // an earlier checkpoint to recover from, or nil
	lost    map[int]bool         // commands whose effect a recovery has undone

	mu       sync.Mutex
	sent     []attempt                // requests that have not arrived
	outcomes map[int]string           // the outcome that the client was told, by command number
	ids      map[parley.MessageID]int // which command got each message ID
	twice    string                   // describes a message ID that two commands got; "" if none did
}

// attempt is a request that is in flight in the simulated network.
type attempt struct {
	parley.Request
	done func(parley.Result, error) // nil once the client has stopped waiting for the answer
}

// Start implements parley.Service.
func (s *schedule) Start(_ context.Context, r parley.Request, done func(parley.Result, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent = append(s.sent, attempt{r, done})
}

func (s *schedule) note(format string, args ...any) {
	s.trace = append(s.trace, fmt.Sprintf("%d ", s.index)+fmt.Sprintf(format, args...))
}

// limit sets the maximum size of a message body, where 1 makes all of the test's messages fail. It
// also limits the state to three sessions.
func (s *schedule) limit(body uint64) {
	s.setLimits(Limits{BodyBytes: body, SessionBytes: 2 * 3 * (costSession + costReply)})
}

func (s *schedule) run() {
	session := parley.NewSession(s)
	recovers := s.rng.IntN(16) == 0 // only in some schedules, because recoveries are slow
	for range 10 + s.rng.IntN(100) {
		synctest.Wait()
		if recovers && s.rng.IntN(16) == 0 {
			s.recover()
		}
		switch s.rng.IntN(12) {
		case 0, 1, 2:
			if n := len(s.cancels); n < 5 {
				ctx, cancel := context.WithCancel(context.Background())
				s.cancels = append(s.cancels, cancel)
				s.note("command %d", n)
				send := parley.Send{To: s.user, Body: fmt.Sprintf("%04d", n)}
				session.Start(ctx, send, func(r parley.Result, err error) { s.told(n, r, err) })
			}
		case 3, 4, 5, 6:
			s.arrive()
		case 7:
			s.disconnect()
		case 8:
			time.Sleep(time.Second) // advances virtual time, so that the session retries
		case 9:
			if len(s.cancels) > 0 && s.rng.IntN(2) == 0 {
				n := s.rng.IntN(len(s.cancels))
				s.note("cancel %d", n)
				s.cancels[n]()
			}
		case 10:
			s.note("another client opens a session")
			s.do(in(s.session(), 1, 0, parley.DeleteUser{Name: "nobody"}))
		case 11:
			body := []uint64{1, maxText}[s.rng.IntN(2)]
			s.note("messages of %d bytes are allowed", body)
			s.limit(body)
		}
	}
	for _, cancel := range s.cancels {
		cancel()
	}
	synctest.Wait()
	for len(s.sent) > 0 { // deliver the delayed requests that are still in the network
		s.disconnect()
		s.arrive()
		time.Sleep(time.Second) // advances virtual time, so that the session retries
		synctest.Wait()
	}
}

// recover takes a backup of the state on its first call. Later calls recover the cluster from it.
func (s *schedule) recover() {
	before, do := s.bodies(), s.recoverState
	if s.backup == nil {
		do = s.copyState
	}
	s.outside <- do
	if err := <-s.done; err != nil {
		s.t.Fatal(err)
	}
	after := s.bodies()
	for _, n := range before {
		s.lost[n] = s.lost[n] || !slices.Contains(after, n)
	}
	s.note("copied or recovered, messages %v, before %v", after, before)
}

func (s *schedule) copyState() error {
	s.checkpoint()
	_, r, err := s.f.Snapshots().Open(checkpointID)
	if err != nil {
		return err
	}
	s.backup, err = io.ReadAll(r)
	return errors.Join(err, r.Close())
}

func (s *schedule) recoverState() error {
	if err := s.f.Close(); err != nil {
		return err
	}
	dir := s.t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, checkpointName), s.backup, 0o600); err != nil {
		return err
	}
	s.f = start(s.t, Config{Dir: dir, CheckpointEvery: time.Hour})
	now := time.UnixMilli(int64(s.index/indexesPerMilli) + 1) // late enough that the new generation is after all used indexes
	err := s.f.BeginGeneration(raft.Server{ID: "new", Address: "n1"}, now, false)
	s.index = s.f.Applied()
	return err
}

// bodies returns the numbers of the commands whose messages are in the mailbox, in order.
func (s *schedule) bodies() (commands []int) {
	for _, m := range s.f.inbox(parley.Inbox{User: s.user}).Messages {
		n, _ := strconv.Atoi(m.Body)
		commands = append(commands, n)
	}
	return commands
}

// arrive delivers a random request from the network to the state machine, and may lose the answer.
func (s *schedule) arrive() {
	s.mu.Lock()
	if len(s.sent) == 0 {
		s.mu.Unlock()
		return
	}
	i := s.rng.IntN(len(s.sent))
	a := s.sent[i]
	s.sent = append(s.sent[:i], s.sent[i+1:]...)
	s.mu.Unlock()
	var r parley.Result
	if a.Session.Index() == 0 { // any node answers this without the log, and its index may lag
		r = parley.Result{Code: parley.CodeSessionOver, Index: s.index - s.rng.Uint64N(3)}
	} else {
		r = s.do(a.Request)[0]
	}
	lost := s.rng.IntN(3) == 0
	s.note("%.12v number %d, answered %d, %q arrives: %v, the answer is lost: %v",
		a.Session, a.Seq, a.Answered, a.Command.(parley.Send).Body, r.Code, lost)
	switch {
	case a.done == nil:
	case lost:
		a.done(parley.Result{}, parley.Errorf(parley.CodeInterrupted, "lost"))
	case r.Code.IsAnswer():
		a.done(r, nil)
	default:
		a.done(parley.Result{}, &parley.Error{Code: r.Code})
	}
}

// disconnect fails all requests in flight for the client. They can still reach the state machine.
func (s *schedule) disconnect() {
	s.mu.Lock()
	var lost []func(parley.Result, error)
	for i := range s.sent {
		if s.sent[i].done != nil {
			lost = append(lost, s.sent[i].done)
			s.sent[i].done = nil
		}
	}
	s.mu.Unlock()
	s.note("%d requests are interrupted", len(lost))
	for _, done := range lost {
		done(parley.Result{}, parley.Errorf(parley.CodeInterrupted, "disconnected"))
	}
}

// told records the outcome that the client was told for command n.
func (s *schedule) told(n int, r parley.Result, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err == nil && r.Code == parley.CodeOK:
		s.outcomes[n] = "applied"
		if other, ok := s.ids[r.Message]; ok {
			s.twice = fmt.Sprintf("commands %d and %d got the ID %v", other, n, r.Message)
		}
		s.ids[r.Message] = n
	case err == nil || parley.NotApplied(err):
		s.outcomes[n] = "not applied"
	default:
		s.outcomes[n] = "unknown"
	}
}

// check compares the mailbox with the outcomes, and returns the first problem.
func (s *schedule) check() string {
	if len(s.outcomes) != len(s.cancels) {
		return fmt.Sprintf("%d outcomes of %d commands", len(s.outcomes), len(s.cancels))
	}
	there, last := make(map[int]bool), -1
	for _, n := range s.bodies() {
		switch {
		case there[n]:
			return fmt.Sprintf("command %d took effect twice", n)
		case n < last:
			return fmt.Sprintf("command %d took effect after %d", n, last)
		}
		there[n], last = true, n
	}
	for n, outcome := range s.outcomes {
		if outcome == "applied" && !there[n] && !s.lost[n] || outcome == "not applied" && there[n] {
			return fmt.Sprintf("the client was told that command %d is %s", n, outcome)
		}
	}
	return s.twice
}
