// Package parleytest helps to test code that uses or implements [parley.Service]. [Fake] is an
// in-memory cluster with fault injection. [Run] is a conformance suite for implementations.
package parleytest

import (
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/watch"
)

// Fault is a failure of one command. The zero Fault is none.
type Fault struct {
	// Err replaces the answer to the command.
	Err error
	// Applied says that the command takes effect although the caller gets Err. This happens
	// if a connection breaks before the answer.
	Applied bool
	// Hold keeps the command pending until the channel is closed, the command's context ends,
	// or the Fake is closed.
	Hold <-chan struct{}
}

// Fake is a cluster in memory, with the state machine and the watches of a node. Without a [Fault], it
// answers at once, on the caller's goroutine.
type Fake struct {
	// Clock gives messages their time; default time.Now. Set it before use.
	Clock func() time.Time

	state   *fsm.FSM
	hub     *watch.Hub
	closed  chan struct{}
	holding sync.WaitGroup // goroutines with pending commands

	mu      sync.Mutex // also held while a command is applied
	batch   fsm.Batch
	nodes   []parley.Node
	onStart func(parley.Request) Fault
	onGet   func(parley.Query) error
	onWatch func(user string) error
}

var _ parley.Subscriber = (*Fake)(nil)

// For adapts svc for gateways, which want a function from a client's address to a service.
func For(svc parley.Service) func(address string) parley.Service {
	return func(string) parley.Service { return svc }
}

// NewFake returns an empty service with the default limits.
func NewFake() *Fake {
	f := &Fake{
		Clock: time.Now, hub: watch.NewHub(math.MaxInt), closed: make(chan struct{}),
		nodes: []parley.Node{{ID: "fake", Role: parley.RoleLeader, Term: 1, Reachable: true}},
	}
	var err error
	if f.state, err = fsm.NewInMemory(fsm.Config{Now: f.Now, OnEvents: f.hub.Publish}); err != nil {
		panic(fmt.Errorf("parleytest: %w", err))
	}
	f.batch.AddSetTicketKey("the key of the fake")
	f.commit()
	return f
}

// Close ends all watches and pending commands. Later requests fail with CodeShuttingDown.
func (f *Fake) Close() {
	f.mu.Lock()
	if !f.isClosed() {
		close(f.closed)
		f.hub.Close(errClosed)
	}
	f.mu.Unlock()
	f.holding.Wait()
}

// SetLimits replaces the limits. Existing data can exceed them.
func (f *Fake) SetLimits(l fsm.Limits) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.batch.AddSetLimits(l)
	f.commit()
}

// SetNodes replaces the answer to [parley.Status].
func (f *Fake) SetNodes(m []parley.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nodes = m
}

// SetMembers replaces the members of Raft's configuration. If that removes one, the secrets are replaced.
func (f *Fake) SetMembers(names ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var members raft.Configuration
	for _, name := range names {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID("key of " + name), Address: raft.ServerAddress(name)})
	}
	f.state.StoreConfiguration(f.state.Applied()+1, members)
	exposedAt := f.state.SecretsExposedAt()
	f.batch.AddReplaceSecrets(exposedAt, fmt.Sprint("the key of the fake since ", exposedAt))
	f.commit()
}

// ConfirmSecret returns the secret behind the Confirm button that a device would get for an urgent message, or "" if
// it would get none. user is case-folded, and item is the device's key in the profile.
func (f *Fake) ConfirmSecret(user, item string, id parley.MessageID) parley.Secret {
	return parley.Secret(f.state.ConfirmSecret(user, item, id, fsm.AlertView{}))
}

// OnStart sets a function that returns the fault of each command. Several goroutines can
// call it. It is not called for the first request of a [parley.Session], which only asks for
// a log index. nil means no faults.
func (f *Fake) OnStart(fault func(parley.Request) Fault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onStart = fault
}

// OnGet sets a function that returns the error of each query; nil means no error.
func (f *Fake) OnGet(fault func(parley.Query) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onGet = fault
}

// OnWatch sets a function that can end each new watch with an error; nil means no error.
func (f *Fake) OnWatch(fault func(user string) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onWatch = fault
}

// EndWatches ends all watches with err, like a change of leader.
func (f *Fake) EndWatches(err error) { f.hub.End(err) }

// Watches returns how many watches are running.
func (f *Fake) Watches() int { return int(f.hub.Watching()) }

// ForgetSessions evicts all sessions, as a cluster does when it runs out of space for them.
func (f *Fake) ForgetSessions() {
	f.mu.Lock()
	defer f.mu.Unlock()
	limits := f.state.Limits()
	small := limits
	small.SessionBytes = 1 // leaves room for one session per class, which the loop below fills
	f.batch.AddSetLimits(small)
	f.commit()
	for _, as := range []*parley.Actor{nil, {Root: true}, {User: "nobody", Incarnation: math.MaxUint64}} {
		_, _ = f.apply(parley.Request{As: as, Session: parley.NewSessionID(f.state.Applied()), Seq: 1, Command: parley.Refuse{Code: parley.CodeNoSuchUser}})
	}
	f.batch.AddSetLimits(limits)
	f.commit()
}

// Start implements [parley.Service].
func (f *Fake) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	f.mu.Lock()
	inject := f.onStart
	f.mu.Unlock()
	var fault Fault
	if inject != nil && (r.Seq == 0 || r.Session.Index() != 0) { // not a request that only asks for an index
		fault = inject(r)
	}
	result, err := f.start(ctx, r, fault)
	if fault.Hold == nil {
		done(result, err)
		return
	}
	withhold := func() {
		select {
		case <-fault.Hold:
		case <-ctx.Done():
			result, err = parley.Result{}, ctx.Err()
		case <-f.closed:
			result, err = parley.Result{}, errClosed
		}
		done(result, err)
	}
	f.mu.Lock()
	open := !f.isClosed()
	if open {
		f.holding.Go(withhold) // before Close waits
	}
	f.mu.Unlock()
	if !open {
		withhold()
	}
}

// start applies r, unless there is a fault or the Fake is closed.
func (f *Fake) start(ctx context.Context, r parley.Request, fault Fault) (parley.Result, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.usable(ctx); err != nil {
		return parley.Result{}, err
	}
	if fault.Err == nil {
		return f.apply(r)
	}
	if fault.Applied {
		_, _ = f.apply(r) // the answer is lost
	}
	return parley.Result{}, fault.Err
}

// apply applies a command as a node does. mu is held.
func (f *Fake) apply(r parley.Request) (parley.Result, error) {
	if answer, only := f.state.AnswerIndex(r); only {
		return answer, nil
	}
	if err := fsm.Malformed(r); err != nil {
		return parley.Result{}, err
	}
	f.advanceUrgent()
	defer f.endAnnouncements()
	answer, answered := f.batch.Add(r)
	if !answered {
		answer = f.commit()
	}
	if !answer.Code.IsAnswer() {
		return parley.Result{}, answer.Err()
	}
	return fsm.Explain(answer, r), nil
}

// advanceUrgent escalates and ends the urgent messages that are due, as a leader does each second. The Fake
// has no timer, so it does that before each request. It notifies no device. mu is held.
func (f *Fake) advanceUrgent() {
	now := f.Now()
	for {
		due := f.state.UrgentDue(func(u fsm.Urgent) time.Duration { return now.Sub(u.Time) })
		if due.IsEmpty() {
			return
		}
		f.batch.AddProgress(fsm.NotificationProgress{Urgent: due})
		f.commit()
	}
}

// endAnnouncements does what a leader does once it has notified the devices, so that password resets go on. mu is held.
func (f *Fake) endAnnouncements() {
	for _, a := range f.state.Announcements() {
		f.batch.AddProgress(fsm.NotificationProgress{Announced: []fsm.Announced{a.Done()}})
		f.commit()
	}
}

// commit applies the command in the batch. mu is held.
func (f *Fake) commit() parley.Result {
	defer f.batch.Reset()
	entry := raft.Log{Index: f.state.Applied() + 1, Term: 1, Data: f.batch.Encode(f.Now())}
	return f.state.Apply(&entry).(fsm.Results).At(0)
}

// Get implements [parley.Service].
func (f *Fake) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	f.mu.Lock()
	inject, nodes := f.onGet, f.nodes
	f.advanceUrgent()
	f.mu.Unlock()
	if inject != nil {
		if err := inject(q); err != nil {
			return parley.Result{}, err
		}
	}
	if err := f.usable(ctx); err != nil {
		return parley.Result{}, err
	}
	switch q := q.(type) {
	case parley.Status:
		return parley.Result{Nodes: slices.Clone(nodes)}, nil
	case parley.Presence:
		return f.presence(q), nil
	case parley.TestDevice:
		_, r := f.state.DeviceToTest(q)
		if r.Code == parley.CodeOK {
			r.Test = &parley.DeviceTest{Status: "the fake sends no notifications"}
		}
		return r, nil
	}
	return f.state.Get(q)
}

// presence answers q. The result does not say who is typing: only the watches learn that.
func (f *Fake) presence(q parley.Presence) parley.Result {
	key, user, refusal := f.state.Audience(q.Conversation, q.By)
	if refusal.Code != parley.CodeOK {
		return refusal
	}
	if q.Active || q.Typing {
		f.state.NoteActive(user)
	}
	if q.Typing && f.state.MaySend(parley.MaySend{From: q.By, To: q.Conversation}).Code == parley.CodeOK {
		f.hub.Typing(f.state, key, user)
	}
	return parley.Result{Names: f.state.DisplayNames(f.hub.Present(fsm.MailboxesOf(key), math.MaxInt))}
}

// Subscribe implements [parley.Subscriber].
func (f *Fake) Subscribe(ctx context.Context, user string, after parley.MessageID, ready func()) parley.Next {
	f.mu.Lock()
	inject := f.onWatch
	f.mu.Unlock()
	if inject != nil {
		if err := inject(user); err != nil {
			return parley.Ended(err)
		}
	}
	return f.hub.Subscribe(ctx, f.state, user, after, ready)
}

// Watch implements [parley.Service].
func (f *Fake) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return parley.Messages(ctx, f, user, after)
}

var errClosed = parley.Errorf(parley.CodeShuttingDown, "the fake is closed")

// usable returns an error if the Fake is closed or ctx is done.
func (f *Fake) usable(ctx context.Context) error {
	if f.isClosed() {
		return errClosed
	}
	return ctx.Err()
}

func (f *Fake) isClosed() bool {
	select {
	case <-f.closed:
		return true
	default:
		return false
	}
}

// ExpiryTime returns the time by which tokens expire, which is Now.
func (f *Fake) ExpiryTime() time.Time { return f.Now() }

// Now returns the time that a command would get.
func (f *Fake) Now() time.Time {
	now := f.state.Now()
	if clock := f.Clock(); clock.After(now) {
		return clock
	}
	return now
}

// The following methods implement auth.Cluster, as node.Node does.

func (f *Fake) Policy() parley.Policy                       { return f.state.Policy() }
func (f *Fake) TicketKey() string                           { return f.state.TicketKey() }
func (f *Fake) SSOSettings() parley.SSOSettings             { return f.state.SSOSettings() }
func (f *Fake) SSOUser(p parley.SSOPerson) string           { return f.state.SSOUser(p) }
func (f *Fake) Applied() uint64                             { return f.state.Applied() }
func (f *Fake) Revision() uint64                            { return f.state.Revision() }
func (f *Fake) HasSession(id parley.SessionID) bool         { return f.state.HasSession(id) }
func (f *Fake) CheckUser(r parley.Request) parley.Result    { return f.state.CheckUser(r) }
func (f *Fake) Account(name string) (parley.Account, error) { return f.state.Account(name) }

func (f *Fake) CheckConfirmLink(secret parley.Secret) parley.Result {
	return f.state.CheckConfirmLink(secret)
}
