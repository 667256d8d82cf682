package check

import (
	"cmp"
	"slices"
	"sync"

	"github.com/parley-chat/parley/api/parley"
)

// A History records operations and their answers. [History.Check] decides whether they are
// linearizable. They are if all operations can be put in one order in which every answer is
// right. In that order, each operation takes effect between its invocation and its answer.
//
// A History is safe for concurrent use.
type History struct {
	mu    sync.Mutex
	clock int64 // counts invocations and completions
	ops   []*Op
}

// NewHistory returns an empty History.
func NewHistory() *History { return &History{} }

// Op is one operation in a History.
type Op struct {
	h     *History
	lane  int
	input any // a parley.Command or parley.Query
	out   parley.Result
	state opState
	call  int64
	ret   int64 // logical time of the answer; the constant never if there is none yet
}

type opState uint8

const (
	opOpen     opState = iota // may take effect at any time after call
	opAnswered                // has taken effect, and out is the answer
	opMaybe                   // has taken effect before ret, or never will
	opNever                   // has not taken effect and never will
)

const never = int64(1) << 62

// Invoke records that an operation is about to begin. The commands of a lane are started
// one after the other in one session. After the answer to a command, earlier ones that were
// canceled can no longer take effect.
func (h *History) Invoke(lane int, input any) *Op {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	op := &Op{h: h, lane: lane, input: input, call: h.clock, ret: never}
	h.ops = append(h.ops, op)
	return op
}

// Answer records the answer, which may be a refusal.
func (op *Op) Answer(r parley.Result) {
	op.h.mu.Lock()
	defer op.h.mu.Unlock()
	op.h.clock++
	op.out, op.state, op.ret = r, opAnswered, op.h.clock
	if _, ok := op.input.(parley.Command); !ok {
		return
	}
	for _, o := range op.h.ops {
		if _, ok := o.input.(parley.Command); ok && o.lane == op.lane && o.state == opOpen && o.call < op.call {
			o.state, o.ret = opMaybe, op.ret
		}
	}
}

// Fail records that there is no answer. The operation may still take effect, unless the
// error says otherwise.
func (op *Op) Fail(err error) {
	op.h.mu.Lock()
	defer op.h.mu.Unlock()
	if _, ok := op.input.(parley.Command); !ok || parley.CodeOf(err).NotApplied() {
		op.state = opNever
	}
}

// Len returns the number of operations.
func (h *History) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ops)
}

// keys returns all users in the history.
func (h *History) keys() []string {
	var keys []string
	for _, op := range h.ops {
		if key, ok := keyOf(op.input); ok && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// keyOf returns the user of an operation. It returns false for a list of users.
func keyOf(input any) (key string, ok bool) {
	switch in := input.(type) {
	case parley.Users:
		return "", false
	case parley.Inbox:
		return in.User, true
	case parley.Command:
		return in.Key(), true
	}
	return "", false
}

// of returns the operations on one user, and the lists of users, in the order of their
// invocation.
func (h *History) of(key string) []*Op {
	var ops []*Op
	for _, op := range h.ops {
		k, ok := keyOf(op.input)
		_, list := op.input.(parley.Users)
		if (list || ok && k == key) && op.state != opNever && (op.state == opAnswered || !list) {
			ops = append(ops, op)
		}
	}
	slices.SortStableFunc(ops, func(a, b *Op) int { return cmp.Compare(a.call, b.call) })
	return ops
}

// span is a part of a user's history that can be checked alone.
type span struct {
	from mailbox // state of the mailbox at its beginning
	ops  []*Op
}

// split cuts a user's history where the state is known. That is after a query that returned
// the whole mailbox while no other operation was pending. The later operations depend only
// on that state. Short parts are checked faster.
func split(ops []*Op) []span {
	var spans []span
	now := span{}
	open := int64(0)                               // latest completion so far
	floor := parley.MessageID(0)                   // the greatest position so far
	numbers := make(map[parley.Incarnation]uint64) // of the last message that was shown
	for i, op := range ops {
		alone := op.call > open && (i+1 == len(ops) || ops[i+1].call > op.ret)
		open = max(open, op.ret)
		floor = max(floor, parley.MessageID(op.out.Incarnation), op.out.Message)
		for _, m := range op.out.Messages {
			floor = max(floor, m.ID)
			numbers[op.out.Incarnation] = max(numbers[op.out.Incarnation], m.Number)
		}
		now.ops = append(now.ops, op)
		if m, whole := shownBy(op); whole && alone {
			// Messages are acknowledged only after they were shown. So the number of the last
			// one is known, even if the mailbox is empty.
			m.floor, m.sent = floor, numbers[m.incarnation]
			spans = append(spans, now)
			now = span{from: m}
		}
	}
	if len(now.ops) > 0 {
		spans = append(spans, now)
	}
	return spans
}

// shownBy returns the mailbox that an Inbox query has shown, and whether it has shown all of it.
func shownBy(op *Op) (m mailbox, whole bool) {
	in, ok := op.input.(parley.Inbox)
	if !ok || op.state != opAnswered || in.After != 0 {
		return m, false
	}
	switch {
	case op.out.Code == parley.CodeNoSuchUser:
		return m, true
	case op.out.Code != parley.CodeOK || uint64(len(op.out.Messages)) != op.out.Unread:
		return m, false
	}
	m.exists, m.incarnation, m.read = true, op.out.Incarnation, parley.MessageID(op.out.Incarnation)
	for _, msg := range op.out.Messages {
		m.mail = append(m.mail, unreadMessage{msg.ID, msg.Body})
	}
	return m, true
}

// Lines describes all operations, in the order of their invocation.
func (h *History) Lines() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var lines []string
	for _, op := range h.ops {
		lines = append(lines, op.String())
	}
	return lines
}
