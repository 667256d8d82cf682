package node

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// proposer appends commands to the Raft log in the order in which they arrive, with group commit.
//
// While a log entry is in flight, new commands wait in a queue. When that entry commits, they become
// the next entry. Further entries are proposed in the meantime only if they are full, because every
// entry costs work on every node. If a majority is far away, a command would then wait for up to two round
// trips. So there, entries are pipelined: they begin at a steady pace, without waiting for each other.
//
// The queue is bounded, and commands are refused while it is full (backpressure). One goroutine,
// propose, builds the entries. Another, deliverResults, waits for their results in order.
type proposer struct {
	n        *Node
	fileGate fileGate

	mu       sync.Mutex
	queue    []proposal
	bytes    int // the total size of the commands in queue
	inFlight int // the number of entries that are being built or await their results
	closed   bool
	wake     chan struct{} // signals the propose goroutine that an entry may be ready

	stamp    time.Time     // the timestamp of the newest entry; only the propose goroutine uses it
	entries  chan entry    // the entries in flight, in order; closed by the propose goroutine
	proposed atomic.Uint64 // counts the entries that this node has proposed

	// committedInTerm is the latest term in which this node has applied an entry that it proposed
	// itself. In that term, it has also applied everything that earlier leaders committed.
	committedInTerm atomic.Uint64

	// These detect a leadership transfer that is stuck. Only the deliverResults goroutine uses them.
	transferSince time.Time // when Raft began to refuse entries because of a transfer, or zero
	transferTerm  uint64    // the term of that transfer
	lastResult    time.Time // when the result of the previous entry arrived
}

// proposal is a client's command, or an internal operation of the node, on its way into the log.
type proposal struct {
	ctx   context.Context // the caller's context; once it is done, a queued proposal is dropped
	req   parley.Request
	file  *fsm.ReplicatedFile // the attachment of req, if a majority of the voters has it
	admin func(*fsm.Batch)    // set instead of req for an internal operation; adds at most one to the batch
	size  int
	done  func(parley.Result, error)
}

// entry is a log entry that has been proposed, and awaits its results.
type entry struct {
	future raft.ApplyFuture
	term   uint64
	begun  time.Time
	ops    []proposal // one for each operation in the entry, in order
	empty  []proposal // internal proposals that added no operation, and only wait for the commit
}

// maxPipelined is the most entries in flight while a majority is far away. It leaves room for a round trip
// that takes twice as long as usual.
const maxPipelined = 2 * stepsPerRoundTrip

func newProposer(n *Node) *proposer {
	return &proposer{
		n: n, wake: make(chan struct{}, 1), entries: make(chan entry, max(n.cfg.InFlight, maxPipelined)),
		fileGate: fileGate{last: make(map[parley.SessionID]chan struct{})},
	}
}

// start queues a command.
func (p *proposer) start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	c := proposal{ctx: ctx, req: r, size: sizeOf(r.Command), done: done}
	if !p.holdForFile(&c) {
		p.enqueue(c)
	}
}

// admin proposes an internal operation of the node, and waits until it is applied. add must add at
// most one operation to the batch. If it adds none, admin acts as a barrier.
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

// ready reports whether the queued commands should become an entry now: when no entry is in flight,
// or when entries are pipelined or these fill one, and the limit allows another. p.mu must be held.
func (p *proposer) ready() bool {
	switch commands := len(p.queue); {
	case commands == 0:
		return false
	case p.inFlight == 0:
		return true
	case p.n.roundTrips.toMajority() > 0:
		return p.inFlight < maxPipelined
	default:
		return p.inFlight < p.n.cfg.InFlight && p.fillEntry(commands, p.bytes)
	}
}

// fillEntry reports whether so many commands, of so many bytes in all, fill a log entry.
func (p *proposer) fillEntry(commands, bytes int) bool {
	return commands >= p.n.cfg.BatchCommands || bytes >= batchBytes
}

// pace waits after a pipelined entry, so that the next one collects the commands that arrive meanwhile.
// Each entry costs a flush on every node, so entries do not follow each other faster than flushes do.
func (p *proposer) pace() {
	distance := p.n.roundTrips.toMajority()
	if distance == 0 {
		return
	}
	p.mu.Lock()
	backlog := p.fillEntry(len(p.queue), p.bytes)
	p.mu.Unlock()
	if !backlog {
		time.Sleep(max(pipelineStep(distance), min(p.n.flushes.get(), distance)))
	}
}

// sizeOf estimates how many bytes a queued command takes. Its strings count in full, because their
// lengths are not validated until it leaves the queue.
func sizeOf(c parley.Command) int {
	const overhead = 128
	return overhead + parley.SizeOf(c)
}

// waiting returns the number of queued commands.
func (p *proposer) waiting() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return uint64(len(p.queue))
}

// close makes the proposer refuse new commands. It still proposes those that are queued.
func (p *proposer) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	pause.Notify(p.wake)
}

// propose batches queued commands into log entries and hands them to Raft, until the proposer is closed.
func (p *proposer) propose() {
	defer close(p.entries)
	var batch fsm.Batch
	for p.waitForWork() {
		p.stamp = p.nextStamp(p.stamp)
		e := p.take(&batch)
		if len(e.ops) == 0 && e.empty == nil {
			p.entryDone() // every command was answered without needing the log
			continue
		}
		e.term, e.begun = p.n.raft.CurrentTerm(), time.Now()
		p.proposed.Add(1)
		p.n.metrics.batch(len(e.ops))
		e.future = p.n.raft.Apply(bytes.Clone(batch.Encode(p.stamp)), proposeTimeout)
		p.entries <- e
		p.pace()
	}
}

// nextStamp returns the timestamp for the next entry. That is the cluster's time, but at least a
// nanosecond after the previous entry's, so that timestamps strictly increase.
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

// entryDone records that an entry is no longer in flight, which may allow the next one.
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
		if e.ops == nil && p.n.startsClosed() { // this may become the first entry, and no command may come earlier
			startClosed := proposal{ctx: context.Background(), admin: (*fsm.Batch).AddStartClosed, done: func(parley.Result, error) {}}
			chunk = append([]proposal{startClosed}, chunk...)
		}
		if e.ops == nil {
			e.ops = chunk[:0] // filter in place, reusing the chunk's memory
		}
		for i := range chunk {
			p.add(batch, &e, &chunk[i])
		}
	}
}

// pop removes the oldest commands from the queue: at most limit of them, and no more once they add
// up to size bytes.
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
		p.queue = nil // let the backing array be garbage collected
	}
	return chunk
}

// add adds a proposal to the batch. It answers it at once if it was canceled, or needs no log entry.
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
	} else if answer, answered := batch.AddWithFile(c.req, c.file); answered {
		c.deliver(answer)
		return
	}
	e.ops = append(e.ops, *c)
}

// deliver passes a result to the proposal's callback, as an error if its code is not an answer of
// the state machine.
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

// deliverResults waits for each entry in flight, in order, and passes the results to its commands.
// It returns after propose has.
func (p *proposer) deliverResults() {
	for e := range p.entries {
		err := e.future.Error()
		proposed := p.proposed.Load() // before entryDone, which may start an entry that carries the commit index
		p.entryDone()
		results, err := p.outcome(e, err)
		if err == nil && e.term == p.n.raft.CurrentTerm() { // the term has not changed, so the entry was committed in it
			p.committedInTerm.Store(e.term)
			p.n.noticesOut.schedule(commitNotice{e.term, e.future.Index()}, proposed)
		}
		p.n.metrics.committed(e.begun, err)
		for i := range e.ops {
			if err != nil {
				e.ops[i].done(parley.Result{}, err)
			} else {
				e.ops[i].deliver(results.At(i))
			}
		}
		for i := range e.empty {
			e.empty[i].done(parley.Result{}, err)
		}
	}
}

// outcome returns the results of an entry's operations. err is what Raft's future has returned.
func (p *proposer) outcome(e entry, err error) (fsm.Results, error) {
	p.checkTransfer(e.term, err)
	if err != nil {
		return nil, p.n.proposeError(err)
	}
	switch r := e.future.Response().(type) {
	case fsm.Results:
		if len(r) != len(e.ops) {
			return nil, parley.Errorf(parley.CodeInterrupted, "%d results for %d commands", len(r), len(e.ops))
		}
		return r, nil
	case error:
		return nil, parley.Errorf(parley.CodeInterrupted, "applying the entry: %v", r)
	}
	return nil, parley.Errorf(parley.CodeInterrupted, "the entry has no results")
}

// checkTransfer makes the node exit if Raft keeps refusing entries because of a leadership transfer
// that never finishes (hashicorp/raft #696). A refusal in another term, or after a long time without
// entries, counts as a new transfer.
func (p *proposer) checkTransfer(term uint64, err error) {
	before := p.lastResult
	p.lastResult = time.Now()
	switch {
	case !errors.Is(err, raft.ErrLeadershipTransferInProgress):
		p.transferSince = time.Time{}
	case p.transferSince.IsZero() || p.transferTerm != term || time.Since(before) > p.n.stuckTransfer():
		p.transferSince, p.transferTerm = time.Now(), term
	case time.Since(p.transferSince) > p.n.stuckTransfer():
		p.n.fatal(&adviceError{
			errors.New("a leadership transfer does not end (hashicorp/raft #696)"),
			"start the node again",
		})
	}
}

// proposeError translates an error of Raft into one whose code tells the client whether the command
// was certainly not applied, or may still be.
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
