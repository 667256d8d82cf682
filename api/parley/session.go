package parley

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"
)

// SessionID identifies a session. The client chooses it: 48 bits with the highest log index
// that the client has seen, then 80 random bits. The index tells the cluster how old the session
// can be, and the random bits make the ID unguessable. The zero SessionID means no session.
type SessionID [16]byte

// NewSessionID returns a new ID. If the client has not seen any log index yet, index is 0, and
// the first command gets [CodeSessionOver] with an index to use for the next ID.
func NewSessionID(index uint64) (id SessionID) {
	binary.BigEndian.PutUint64(id[:], index<<16)
	rand.Read(id[6:])
	return id
}

// Index returns the log index in the ID.
func (id SessionID) Index() uint64 { return binary.BigEndian.Uint64(id[:]) >> 16 }

// String returns the ID as 32 hexadecimal digits.
func (id SessionID) String() string { return hex.EncodeToString(id[:]) }

// ParseSessionID is the inverse of [SessionID.String].
func ParseSessionID(s string) (id SessionID, err error) {
	if len(s) != 2*len(id) {
		return id, fmt.Errorf("session ID %.40q: want %d hexadecimal digits", s, 2*len(id))
	}
	_, err = hex.Decode(id[:], []byte(s))
	return id, err
}

// notSent is an error of a command that certainly had no effect.
type notSent struct{ error }

func (e notSent) Error() string { return "not sent: " + e.error.Error() }
func (e notSent) Unwrap() error { return e.error }

// NotSent wraps err to say that the command was never sent, so that [NotApplied] reports true.
func NotSent(err error) error {
	if errors.As(err, new(notSent)) {
		return err
	}
	return notSent{err}
}

// NotApplied reports whether an error of a command means that the command had no effect,
// and will have none without a retry. After other errors, it may still take effect.
func NotApplied(err error) bool {
	return errors.As(err, new(notSent)) || CodeOf(err).NotApplied()
}

// The bounds of the exponential backoff between retries.
const (
	minRetryDelay = time.Millisecond
	maxRetryDelay = 640 * time.Millisecond
)

// Session runs commands exactly once and in order over any [Service]. It assigns sequence
// numbers, and retries a command under the same number, with exponential backoff, until it is
// answered or its context is done. Nothing else in Parley retries a command.
//
// A Session belongs to one login. It is safe for concurrent use and need not be closed: it has
// no goroutine of its own, because retries run on a timer.
type Session struct {
	svc Service

	// order is a lock that is held while commands are numbered and started, so that they start in
	// the order of their numbers. It is taken before mu. Outcome handlers never take it, because
	// they can run inside Service.Start. It is a channel rather than a mutex so that waiting for it
	// can be canceled.
	order chan struct{}

	mu        sync.Mutex
	series    *series
	groups    map[<-chan struct{}]*pendingGroup // by Done channel; nil until there is one
	freeGroup *pendingGroup                     // an empty group for reuse, or nil
}

// series is the state of the commands that share one session ID. A Session starts a new series
// when the cluster no longer accepts the ID. Session.mu protects it.
type series struct {
	id       SessionID
	next     uint64 // number of the next command
	answered uint64 // no command up to this number will be retried
	pending  map[uint64]*pendingCommand
	count    [stateEnded + 1]int // number of commands in each state
	waiting  []*pendingCommand   // for the next retry; some may have ended meanwhile
	retrying bool                // a call of retry is scheduled
	retries  int                 // rounds of retries since the last answer, for the backoff
	over     bool                // the cluster does not accept the ID
	maxIndex uint64              // highest log index seen in an answer
}

func newSeries(index uint64) *series {
	return &series{id: NewSessionID(index), next: 1, maxIndex: index, pending: make(map[uint64]*pendingCommand)}
}

// pendingCommand is a command without a result yet. It is always in one of these states:
//
//	              send          answer, or an error
//	Start ──► ready ──► in flight ──► ended
//	          ▲   │         │
//	    retry │   │ submit  │ an error that allows a retry,
//	          │   ▼         │ or the session is over
//	         waiting ◄──────┘
//
// A ready command is sent when its goroutine holds Session.order. First, submit gives the command
// a number. If other commands wait for a retry, the command waits too.
//
// retry sends commands again with the same numbers, so the cluster knows which have taken effect.
// If the session is over, submit gives them numbers of a new session. But if an earlier attempt
// may have taken effect, the ready command ends.
//
// A command also ends in any state when its context ends. The exception is while [Service.Start]
// runs, because the service may know that it has sent nothing.
type pendingCommand struct {
	ctx  context.Context // of Start
	cmd  Command
	done func(Result, error)
	s    *Session

	// Session.mu protects the rest.
	state          commandState
	series         *series // nil: it has no number yet
	seq            uint64
	group          *pendingGroup // nil: in no group
	groupIndex     int           // position in group.commands
	starting       bool          // Service.Start has not returned yet
	mayHaveApplied bool          // an earlier attempt may have taken effect
	lastErr        error         // error of the last attempt
}

// commandState is a state of a [pendingCommand].
type commandState uint8

const (
	stateReady commandState = iota
	stateInFlight
	stateWaiting
	stateEnded
)

// enter changes the state. mu is held.
func (p *pendingCommand) enter(next commandState) {
	if p.series != nil {
		p.series.count[p.state]--
		p.series.count[next]++
	}
	p.state = next
}

// NewSession returns a Session over svc. It sends nothing before its first use.
func NewSession(svc Service) *Session {
	return &Session{svc: svc, order: make(chan struct{}, 1), series: newSeries(0)}
}

// Do runs a command and waits. The error is nil for every answer, refusals included.
// [CodeOutcomeUnknown] means that the cluster has forgotten the session, and that an
// earlier attempt may have taken effect. If the deadline of ctx passes, the code is
// [CodeNoQuorum]. [NotApplied] tells whether the command may still take effect.
func (s *Session) Do(ctx context.Context, c Command) (Result, error) {
	type outcome struct {
		result Result
		err    error
	}
	ch := make(chan outcome, 1)
	s.Start(ctx, c, func(r Result, err error) { ch <- outcome{r, err} })
	o := <-ch
	return o.result, o.err
}

// Start runs a command and does not wait for its outcome. Commands that are started one
// after the other take effect in that order. done is called once, with an outcome as
// described at Do. It must not block and must not start another command of this session.
// Start blocks only while [Service.Start] does.
func (s *Session) Start(ctx context.Context, c Command, done func(Result, error)) {
	p := &pendingCommand{s: s, ctx: ctx, cmd: c, done: done}
	if !s.lockOrder(ctx) {
		p.cancel()
		return
	}
	defer s.unlockOrder()
	s.mu.Lock()
	if ctx.Done() != nil {
		s.addPending(p)
	}
	s.mu.Unlock()
	s.submit(p)
}

func (s *Session) lockOrder(ctx context.Context) bool {
	if ctx.Err() != nil {
		return false
	}
	select {
	case s.order <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *Session) unlockOrder() { <-s.order }

// submit gives the command its sequence number and sends it. If other commands are waiting for
// a retry, it queues up behind them instead. order is held.
func (s *Session) submit(p *pendingCommand) {
	s.mu.Lock()
	if p.state == stateEnded { // canceled: it must not take a number that is never answered
		s.mu.Unlock()
		return
	}
	q := s.series
	p.series, p.seq = q, q.next
	q.next++
	q.pending[p.seq] = p
	q.count[p.state]++
	wait := q.count[stateWaiting] > 0
	if wait {
		p.wait()
	}
	s.mu.Unlock()
	if !wait {
		p.send()
	}
}

// send starts one attempt. order is held.
func (p *pendingCommand) send() {
	s, q := p.s, p.series
	s.mu.Lock()
	if p.state == stateEnded {
		s.mu.Unlock()
		return
	}
	p.enter(stateInFlight)
	p.starting = true
	r := Request{Session: q.id, Seq: p.seq, Answered: q.answered, Command: p.cmd}
	s.mu.Unlock()
	s.svc.Start(p.ctx, r, p.outcome)
	s.mu.Lock()
	p.starting = false
	s.mu.Unlock()
	if p.ctx.Err() != nil { // cancel does nothing while Service.Start runs
		p.cancel()
	}
}

// outcome handles the outcome of one attempt. order may be held.
func (p *pendingCommand) outcome(r Result, err error) {
	s := p.s
	s.mu.Lock()
	if p.state == stateEnded {
		s.mu.Unlock()
		return
	}
	q := p.series
	q.maxIndex = max(q.maxIndex, r.Index)
	switch {
	case err == nil && r.Code.SessionOver():
		q.over = true
	case err == nil && p.mayHaveApplied && (r.Code == CodeUnauthenticated || r.Code == CodePermissionDenied):
		p.failAndUnlock(NotSent(r.Err())) // the node may have refused on its own, without seeing the cached answer
		return
	case err == nil:
		q.retries = 0
		p.endAndUnlock(r, nil)
		return
	default:
		p.lastErr = err
		// The cluster never applies a command whose session ID has no log index.
		if !NotApplied(err) && q.id.Index() != 0 {
			p.mayHaveApplied = true
		}
		switch {
		case p.ctx.Err() != nil:
			p.failAndUnlock(p.canceledError())
			return
		case !CodeOf(err).Retryable():
			p.failAndUnlock(err)
			return
		}
	}
	p.wait()
	s.scheduleRetry(q)
	s.mu.Unlock()
}

// wait makes the command wait for the next retry. mu is held.
func (p *pendingCommand) wait() {
	p.enter(stateWaiting)
	p.series.waiting = append(p.series.waiting, p)
}

// scheduleRetry arranges for the waiting commands to be sent again. If the session is over, it
// holds off until no command is in flight. mu is held.
func (s *Session) scheduleRetry(q *series) {
	if q.retrying || q.count[stateWaiting] == 0 || q.over && q.count[stateInFlight] > 0 {
		return
	}
	q.retrying = true
	if q.over && q.retries == 0 {
		go s.retry(q)
		return
	}
	time.AfterFunc(retryDelay(q.retries), func() { s.retry(q) })
}

// retryDelay returns the exponential backoff after a number of retries. Up to half of it is left out at
// random, so that many clients do not retry at the same moment.
func retryDelay(retries int) time.Duration {
	const maxDoublings = 16 // far beyond maxRetryDelay, and far from an overflow
	delay := min(minRetryDelay<<min(retries, maxDoublings), maxRetryDelay)
	return delay/2 + mathrand.N(delay/2)
}

// retry sends the waiting commands again, lowest number first. They keep their numbers,
// unless the session is over.
func (s *Session) retry(q *series) {
	s.order <- struct{}{}
	defer s.unlockOrder()
	s.mu.Lock()
	q.retrying = false
	if q.over && q.count[stateInFlight] > 0 {
		s.mu.Unlock()
		return
	}
	waiting := q.waiting
	q.waiting = nil
	for _, p := range waiting {
		if p.state == stateWaiting {
			p.enter(stateReady)
		}
	}
	q.retries++
	over := q.over
	if over {
		s.series = newSeries(q.maxIndex)
		s.series.retries = q.retries
	}
	s.mu.Unlock()
	sortBySeq(waiting)
	for _, p := range waiting {
		if over {
			p.resubmit()
		} else {
			p.send()
		}
	}
}

// resubmit sends the command in the new session if it certainly had no effect in the old one,
// and otherwise fails it with CodeOutcomeUnknown. order is held.
func (p *pendingCommand) resubmit() {
	p.s.mu.Lock()
	switch {
	case p.state == stateEnded:
		p.s.mu.Unlock()
	case p.mayHaveApplied:
		p.endAndUnlock(Result{}, Errorf(CodeOutcomeUnknown, "the cluster has forgotten the session before the answer came"))
	default:
		p.s.mu.Unlock()
		p.s.submit(p)
	}
}

// endAndUnlock ends the command, unlocks mu, and calls done. mu is held.
func (p *pendingCommand) endAndUnlock(r Result, err error) {
	s := p.s
	p.enter(stateEnded)
	s.removePending(p)
	if q := p.series; q != nil {
		delete(q.pending, p.seq)
		for q.answered+1 < q.next && q.pending[q.answered+1] == nil {
			q.answered++
		}
		s.scheduleRetry(q)
	}
	s.mu.Unlock()
	p.done(r, err)
}

// cancel ends the command, because its context has ended.
func (p *pendingCommand) cancel() {
	p.s.mu.Lock()
	switch {
	case p.state == stateEnded, p.starting: // send calls cancel again
		p.s.mu.Unlock()
	default:
		if p.state == stateInFlight && p.series.id.Index() != 0 {
			p.mayHaveApplied = true
		}
		p.failAndUnlock(p.canceledError())
	}
}

// failAndUnlock ends the command with an error that says whether it may still take effect, and
// unlocks mu. mu is held.
func (p *pendingCommand) failAndUnlock(err error) {
	switch {
	case !p.mayHaveApplied && CodeOf(err) == CodeBadRequest: // a refusal, which "not sent" would describe wrongly
	case !p.mayHaveApplied:
		err = NotSent(err)
	case NotApplied(err): // true for the last attempt only
		err = Errorf(CodeOutcomeUnknown, "an earlier attempt may have taken effect; the last one failed: %v", err)
	}
	p.endAndUnlock(Result{}, err)
}

// canceledError returns the error for a command whose context has ended. mu is held.
func (p *pendingCommand) canceledError() error {
	err := context.Cause(p.ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		last := p.lastErr
		if e := (notSent{}); errors.As(last, &e) {
			last = e.error // the last attempt was not sent, but earlier ones may have been
		}
		switch {
		case last == nil || errors.Is(last, err):
			err = Errorf(CodeNoQuorum, "no answer within the deadline")
		case CodeOf(last) == CodeNoQuorum, CodeOf(last) == CodeOverloaded && !p.mayHaveApplied:
			err = last
		default:
			err = Errorf(CodeNoQuorum, "no answer within the deadline; last: %v", last)
		}
	}
	return err
}

// pendingGroup cancels all pending commands of one context when the context is done, so that
// thousands of commands share a single context.AfterFunc. Session.mu protects it.
type pendingGroup struct {
	commands []*pendingCommand
	stop     func() bool
}

// addPending adds p to the group of its context. mu is held.
func (s *Session) addPending(p *pendingCommand) {
	done := p.ctx.Done()
	g := s.groups[done]
	if g == nil {
		if g = s.freeGroup; g == nil {
			g = &pendingGroup{}
		}
		s.freeGroup = nil
		g.stop = context.AfterFunc(p.ctx, func() { s.cancelGroup(done, g) })
		if s.groups == nil {
			s.groups = make(map[<-chan struct{}]*pendingGroup)
		}
		s.groups[done] = g
	}
	p.group, p.groupIndex = g, len(g.commands)
	g.commands = append(g.commands, p)
}

// removePending undoes addPending. mu is held.
func (s *Session) removePending(p *pendingCommand) {
	g := p.group
	if g == nil {
		return
	}
	p.group = nil
	last := len(g.commands) - 1
	g.commands[p.groupIndex] = g.commands[last]
	g.commands[p.groupIndex].groupIndex = p.groupIndex
	g.commands[last] = nil
	g.commands = g.commands[:last]
	if last == 0 {
		delete(s.groups, p.ctx.Done())
		if g.stop() { // if not, cancelGroup runs and uses g
			s.freeGroup = g
		}
	}
}

// cancelGroup cancels the pending commands of a context that has ended.
func (s *Session) cancelGroup(done <-chan struct{}, g *pendingGroup) {
	s.mu.Lock()
	commands := g.commands
	g.commands = nil
	for _, p := range commands {
		p.group = nil
	}
	if s.groups[done] == g { // otherwise a later command has made a new group
		delete(s.groups, done)
	}
	sortBySeq(commands)
	s.mu.Unlock()
	for _, p := range commands {
		p.cancel()
	}
}

func sortBySeq(commands []*pendingCommand) {
	slices.SortFunc(commands, func(a, b *pendingCommand) int { return cmp.Compare(a.seq, b.seq) })
}
