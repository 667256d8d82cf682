package node

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// proposer puts commands into the log, in the order in which they arrive.
//
// While a log entry is in flight, new commands wait in a queue. When the entry commits, the
// queued commands become the next entry. More entries are sent in the meantime only if they
// are full, because each entry costs every node work.
//
// The queue is limited. If it is full, commands are refused. One goroutine, propose, makes the
// entries. Another one, answer, waits for their results in order.
type proposer struct {
	n        *Node
	fileGate fileGate

	mu       sync.Mutex
	queue    []proposal
	bytes    int
	inFlight int // entries
	closed   bool
	wake     chan struct{} // wakes propose

	stamp      time.Time     // of the newest entry; only propose uses it
	entries    chan entry    // in flight, in order; propose closes it
	lastNumber atomic.Uint64 // number of the newest entry

	// committedInTerm is the last term in which this node has applied an entry that it had
	// proposed. In that term, everything that previous leaders committed has been applied too.
	committedInTerm atomic.Uint64

	// Since when, and in which term, Raft refuses entries because of a leadership transfer.
	// Only answer uses them.
	transferSince time.Time
	transferTerm  uint64
	lastResult    time.Time // the last entry
}

// proposal is a pending command, or an operation of the node itself.
type proposal struct {
	ctx   context.Context // of the call
	req   parley.Request
	file  *fsm.ReplicatedFile // that req names
	admin func(*fsm.Batch)    // instead of req; adds at most one operation
	size  int
	done  func(parley.Result, error)
}

// entry is a log entry in flight.
type entry struct {
	number uint64
	future raft.ApplyFuture
	term   uint64
	begun  time.Time
	ops    []proposal // for each operation in it
	empty  []proposal // operations of the node itself that have added nothing
}

func newProposer(n *Node) *proposer {
	return &proposer{
		n: n, wake: make(chan struct{}, 1), entries: make(chan entry, n.cfg.InFlight),
		fileGate: fileGate{last: make(map[parley.SessionID]chan struct{})},
	}
}

// start queues a command.
func (p *proposer) start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if c := (proposal{ctx: ctx, req: r, size: sizeOf(r.Command), done: done}); !p.holdForFile(&c) {
		p.enqueue(c)
	}
}

// admin runs an operation of the node itself: add adds at most one to an entry.
func (p *proposer) admin(ctx context.Context, add func(*fsm.Batch)) error {
	ch := make(chan error, 1)
	p.enqueue(proposal{ctx: ctx, admin: add, done: func(_ parley.Result, err error) { ch <- err }})
	select {
	case err := <-ch:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (p *proposer) enqueue(c proposal) {
	p.mu.Lock()
	var refusal *parley.Error
	switch {
	case p.closed:
		refusal = errStopping
	case c.admin == nil && (len(p.queue) >= p.n.cfg.QueueCommands || p.bytes+c.size > p.n.cfg.QueueBytes):
		refusal = parley.Errorf(parley.CodeOverloaded, "%d commands wait for the log", len(p.queue))
	default:
		p.queue = append(p.queue, c)
		p.bytes += c.size
	}
	ready := p.ready()
	p.mu.Unlock()
	if refusal != nil {
		c.done(parley.Result{}, refusal)
		return
	}
	if ready {
		pause.Notify(p.wake)
	}
}

// ready reports whether to make an entry: if none is in flight, or if it would be full. mu is
// held.
func (p *proposer) ready() bool {
	switch commands := len(p.queue); {
	case commands == 0:
		return false
	case p.inFlight == 0:
		return true
	case p.inFlight == p.n.cfg.InFlight:
		return false
	default:
		return commands >= p.n.cfg.BatchCommands || p.bytes >= batchBytes
	}
}

// sizeOf returns about how much space a command needs in memory and in the log. All texts of a client
// count, because the state machine checks their lengths later.
func sizeOf(c parley.Command) int {
	size := 128 + len(c.Key())
	switch c := c.(type) {
	case parley.Send:
		size += len(c.From) + len(c.Body) + len(c.Attributes)
	case parley.SetProfile:
		size += len(c.Item) + len(c.Value)
	case parley.SetPolicy:
		size += len(c.Policy.PushHosts)
	case parley.Mark:
		size += len(c.Conversation)
	case parley.CreateRoom:
		size += len(c.By) + len(c.Settings.Topic)
	case parley.SetRoom:
		size += len(c.By) + len(c.Settings.Topic)
	case parley.DeleteRoom:
		size += len(c.By)
	case parley.SetRole:
		size += len(c.By) + len(c.User)
	case parley.StoreUser:
		size += len(c.Verifier)
	case parley.StorePassword:
		size += len(c.Verifier)
	case parley.AddToken:
		size += len(c.Token.Room) + len(c.Token.Label)
	}
	return size
}

// waiting returns the number of queued commands.
func (p *proposer) waiting() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return uint64(len(p.queue))
}

// close refuses new commands. propose ends after the queued ones.
func (p *proposer) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	pause.Notify(p.wake)
}

// propose makes entries until the proposer is closed.
func (p *proposer) propose() {
	defer close(p.entries)
	var batch fsm.Batch
	for p.waitForWork() {
		p.stamp = p.nextStamp(p.stamp)
		e := p.take(&batch)
		if len(e.ops) == 0 && e.empty == nil {
			p.entryDone() // all were answered without the log
			continue
		}
		e.term, e.begun = p.n.raft.CurrentTerm(), time.Now()
		e.number = p.lastNumber.Add(1)
		p.n.metrics.batch(len(e.ops))
		e.future = p.n.raft.Apply(bytes.Clone(batch.Encode(p.stamp)), proposeTimeout)
		p.entries <- e
	}
}

// nextStamp returns the time of the next entry. It is the cluster's time, or the time of the
// previous entry plus a nanosecond if that is later. So the state's time always advances.
func (p *proposer) nextStamp(last time.Time) time.Time {
	if now := p.n.Now(); now.After(last) {
		return now
	}
	return last.Add(1)
}

// waitForWork waits until there are commands for an entry, and counts it as in flight. It
// returns false when the proposer is closed.
func (p *proposer) waitForWork() bool {
	for {
		p.mu.Lock()
		ready, end := p.ready(), p.closed && len(p.queue) == 0
		if ready {
			p.inFlight++
		}
		p.mu.Unlock()
		if ready || end {
			return ready
		}
		<-p.wake
	}
}

// entryDone records that an entry is no longer in flight.
func (p *proposer) entryDone() {
	p.mu.Lock()
	p.inFlight--
	ready := p.ready()
	p.mu.Unlock()
	if ready {
		pause.Notify(p.wake)
	}
}

// take moves commands from the queue into the batch, as many as fit.
func (p *proposer) take(batch *fsm.Batch) (e entry) {
	batch.Reset()
	batch.Version = p.n.fsm.Version()
	for {
		chunk := p.pop(p.n.cfg.BatchCommands-batch.Len(), batchBytes-batch.Size())
		if len(chunk) == 0 {
			return e
		}
		if e.ops == nil {
			e.ops = chunk[:0] // those that are added go where they are
		}
		for i := range chunk {
			p.add(batch, &e, &chunk[i])
		}
	}
}

// pop removes the oldest commands from the queue: up to most, and no more once
// they are larger than size.
func (p *proposer) pop(limit, size int) []proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	k := 0
	for k < len(p.queue) && k < limit && size > 0 {
		size -= p.queue[k].size
		p.bytes -= p.queue[k].size
		k++
	}
	chunk := p.queue[:k:k]
	p.queue = p.queue[k:]
	if len(p.queue) == 0 {
		p.queue = nil // frees the memory of the commands
	}
	return chunk
}

// add puts one command into the batch, or answers it.
func (p *proposer) add(batch *fsm.Batch, e *entry, c *proposal) {
	if c.ctx.Err() != nil {
		c.done(parley.Result{}, parley.Errorf(parley.CodeOverloaded, "canceled in the proposal queue: %v", context.Cause(c.ctx)))
		return
	}
	before := batch.Len()
	if c.admin != nil {
		c.admin(batch)
		if batch.Len() == before {
			e.empty = append(e.empty, *c)
			return
		}
	} else if answer, answered := batch.AddCounted(c.req, c.file); answered {
		c.deliver(answer)
		return
	}
	e.ops = append(e.ops, *c)
}

// deliver calls done with an answer, or with an error.
func (c *proposal) deliver(r parley.Result) {
	switch {
	case !r.Code.IsAnswer():
		c.done(parley.Result{}, r.Err())
	case c.admin != nil:
		c.done(r, nil)
	default:
		c.done(fsm.Explain(r, c.req), nil)
	}
}

// deliverResults waits for the results of the entries and delivers them, until propose has ended.
func (p *proposer) deliverResults() {
	for e := range p.entries {
		err := e.future.Error()
		p.entryDone()
		results, err := p.outcome(e, err)
		p.n.metrics.committed(e.begun, err)
		for i := range e.ops {
			if err != nil {
				e.ops[i].done(parley.Result{}, err)
			} else {
				e.ops[i].deliver(results[i])
			}
		}
		for i := range e.empty {
			e.empty[i].done(parley.Result{}, err)
		}
	}
}

func (p *proposer) outcome(e entry, err error) ([]parley.Result, error) {
	p.checkTransfer(e.term, err)
	if err != nil {
		return nil, p.n.proposeError(err)
	}
	switch r := e.future.Response().(type) {
	case []parley.Result:
		if len(r) != len(e.ops) {
			return nil, parley.Errorf(parley.CodeInterrupted, "%d results for %d commands", len(r), len(e.ops))
		}
		if e.term == p.n.raft.CurrentTerm() { // then it is the entry's own term, too
			p.committedInTerm.Store(e.term)
			if e.number == p.lastNumber.Load() {
				p.n.notices.applied(committedEntry{e.number, e.term, e.future.Index()})
			}
		}
		return r, nil
	case error:
		return nil, parley.Errorf(parley.CodeInterrupted, "applying the entry: %v", r)
	}
	return nil, parley.Errorf(parley.CodeInterrupted, "the entry has no results")
}

// checkTransfer ends the node if Raft refuses entries because of a leadership transfer that
// never ends (hashicorp/raft #696). In another term, or after a pause, it is another transfer.
func (p *proposer) checkTransfer(term uint64, err error) {
	before := p.lastResult
	p.lastResult = time.Now()
	switch {
	case !errors.Is(err, raft.ErrLeadershipTransferInProgress):
		p.transferSince = time.Time{}
	case p.transferSince.IsZero() || p.transferTerm != term || time.Since(before) > p.n.stuckTransfer():
		p.transferSince, p.transferTerm = time.Now(), term
	case time.Since(p.transferSince) > p.n.stuckTransfer():
		p.n.fatal(&adviceError{errors.New("a leadership transfer does not end (hashicorp/raft #696)"), "start the node again"})
	}
}

// proposeError turns Raft's error into one that says whether the command was not applied, or may
// still be applied.
func (n *Node) proposeError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader):
		return n.notLeader()
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return parley.Errorf(parley.CodeNotLeader, "leadership is being transferred")
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return parley.Errorf(parley.CodeOverloaded, "Raft accepted no entry within %v", proposeTimeout)
	}
	return parley.Errorf(parley.CodeInterrupted, "%v", err) // it may still be applied
}
