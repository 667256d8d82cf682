package bench

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

const (
	readEvery    = 5  // Mixed: every fifth command is a query
	readMessages = 10 // Mixed: the query asks for this many messages
	afterFailure = 100 * time.Millisecond
)

// kind returns the kind of a sender's nth command.
func (r *run) kind(n int) kind {
	if r.cfg.Mode == List || r.cfg.Mode == Mixed && n%readEvery == readEvery-1 {
		return kindRead
	}
	return kindSend
}

// op is a reusable slot for one pending command of a sender. When the command is completed, the op
// returns to sender.free.
type op struct {
	s    *sender
	slot int                        // index in sender.ops
	done func(parley.Result, error) // o.outcome, bound once to avoid an allocation for each command

	kind  kind
	box   *mailbox
	page  string       // List: last name of the previous page
	start atomic.Int64 // a time.Duration; readers need it too

	// state has the number of the command, from 1 on, and two flags. The command is
	// completed when both flags are set.
	state atomic.Uint64

	members atomic.Int64 // Room: how many members have received the message
}

// The flags in op.state.
const (
	answered = 1 << iota // the cluster has answered
	shown                // a reader has got the message
	flags    = answered | shown
	serial   = flags + 1 // adds 1 to the number
)

// begin begins the nth command of the sender.
func (o *op) begin(n int, start time.Duration) {
	s, r := o.s, o.s.r
	o.kind = r.kind(n)
	o.start.Store(int64(start))
	state := o.state.Load()&^flags + serial
	if !r.cfg.Mode.HasReaders() {
		state |= shown
	}
	o.members.Store(0)
	o.state.Store(state)
	at := s.box + n
	if r.cfg.Mode == Mixed {
		at = s.box + n/readEvery + n%readEvery // so that all mailboxes are queried
	}
	o.box = &r.boxes[at%len(r.boxes)]
	switch {
	case r.cfg.Mode == List:
		o.ask(parley.Users{Pattern: r.cfg.Pattern, After: o.page, Limit: r.cfg.Page})
	case o.kind == kindRead:
		o.ask(parley.Inbox{User: o.box.name, Limit: readMessages})
	default:
		body := r.body
		from, to := "bench", o.box.name
		if r.cfg.Mode == Room {
			from, to = to, r.room
		}
		if r.cfg.Mode.HasReaders() {
			body = tag{s.index, o.slot, state / serial}.body(r.body)
		}
		// Closing the client fails the pending commands, so they need no cancelable context, which
		// would cost time for each command.
		s.session.Start(context.Background(), parley.Send{From: from, To: to, Body: body}, o.done)
	}
}

// ask runs a query on its own goroutine, which sender.close waits for.
func (o *op) ask(q parley.Query) {
	o.s.queries.Go(func() { o.outcome(o.s.client.Get(o.s.end, q)) })
}

// outcome records the answer to the command.
func (o *op) outcome(res parley.Result, err error) {
	s, r := o.s, o.s.r
	now := r.m.now()
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		o.fail(err)
		return
	}
	if !r.cfg.Mode.HasReaders() { // with readers, the latency ends at delivery instead
		s.shard.completed(o.kind, o.began(), now)
	}
	switch {
	case r.cfg.Mode == List:
		o.page = ""
		if res.More && len(res.Names) > 0 {
			o.page = res.Names[len(res.Names)-1]
		}
	case o.kind == kindSend && !r.cfg.Mode.HasReaders():
		r.sent(o.box, res.Message)
	}
	if _, completed := o.set(o.number(), answered); completed {
		s.free <- o
	}
}

// fail records an error. It frees the op only after a pause, so that failing commands do not spin.
func (o *op) fail(err error) {
	s := o.s
	s.shard.failed(o.began())
	s.r.problems.add(string(s.r.cfg.Mode), err)
	o.state.Or(flags) // if a reader gets the message later, it does not count
	if s.end.Err() != nil {
		s.free <- o
		return
	}
	time.AfterFunc(afterFailure, func() { s.free <- o })
}

// delivered records that a reader has received the message of command n. A room message counts as
// delivered when the last member has it.
func (o *op) delivered(n uint64, now time.Duration) {
	if r := o.s.r; r.cfg.Mode == Room && (o.number() != n || o.members.Add(1) < int64(r.cfg.Users)) {
		return
	}
	start := o.began() // of command n, if first is true
	first, completed := o.set(n, shown)
	if first {
		o.s.shard.completed(kindSend, start, now)
	}
	if completed {
		o.s.free <- o
	}
}

// failUndelivered fails the command if no reader has got its message.
func (o *op) failUndelivered() {
	if first, _ := o.set(o.number(), shown); first {
		o.s.shard.failed(o.began())
		o.s.r.problems.add("read", errors.New("no reader got an acknowledged message in time"))
	}
}

func (o *op) began() time.Duration { return time.Duration(o.start.Load()) }

func (o *op) number() uint64 { return o.state.Load() / serial }

// set sets a flag of command n. It reports whether the flag was not set before, and
// whether the command is completed now.
func (o *op) set(n, flag uint64) (first, completed bool) {
	for {
		state := o.state.Load()
		if n == 0 || state/serial != n || state&flag != 0 {
			return false, false
		}
		if o.state.CompareAndSwap(state, state|flag) {
			return true, (state|flag)&flags == flags
		}
	}
}

// tag identifies the command of a message. It is at the beginning of the body.
type tag struct {
	sender, slot int
	number       uint64
}

const (
	numberBits = 36
	slotBits   = 12
)

// body returns text with the tag at its beginning. The length stays the same.
func (t tag) body(text string) string {
	v := uint64(t.sender)<<(slotBits+numberBits) | uint64(t.slot)<<numberBits | t.number&(1<<numberBits-1)
	return fmt.Sprintf("%016x", v) + text[MinE2EBytes:]
}

// parseTag reads the tag of a message. It returns false if there is none.
func parseTag(body string) (tag, bool) {
	if len(body) < MinE2EBytes {
		return tag{}, false
	}
	v, err := strconv.ParseUint(body[:MinE2EBytes], 16, 64)
	if err != nil {
		return tag{}, false
	}
	return tag{int(v >> (slotBits + numberBits)), int(v >> numberBits & (1<<slotBits - 1)), v & (1<<numberBits - 1)}, true
}
