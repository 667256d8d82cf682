package check

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// frontier checks a part of a history that porcupine did not decide in time. It uses
// just-in-time linearization (Lowe, "Testing for linearizability", 2017): it goes from
// event to event and keeps all possible configurations. A configuration is the state of the
// mailbox, and which of the pending operations have taken effect. An operation must have
// taken effect before its end.
//
// frontier never goes back, so the length of the history does not matter. It is slow only
// if many operations are pending at the same time.
func frontier(key string, part span, limit time.Duration) (ok, decided bool) {
	deadline := time.Now().Add(limit)
	now := configs{}
	now.add(config{mailbox: part.from})
	var open []*Op
	for _, e := range events(part.ops) {
		if !e.end {
			open = append(open, e.op)
			continue
		}
		if now, decided = now.through(key, e.op, open, deadline); !decided {
			return false, false
		}
		if len(now) == 0 {
			return false, true
		}
		open = slices.DeleteFunc(open, func(o *Op) bool { return o == e.op })
	}
	return true, true
}

// event is the beginning or the end of an operation.
type event struct {
	at  int64
	end bool
	op  *Op
}

func events(ops []*Op) []event {
	var all []event
	for _, op := range ops {
		all = append(all, event{op.call, false, op})
		if op.ret != never {
			all = append(all, event{op.ret, true, op})
		}
	}
	slices.SortStableFunc(all, func(a, b event) int {
		if c := cmp.Compare(a.at, b.at); c != 0 {
			return c
		}
		return cmp.Compare(b2i(a.end), b2i(b.end)) // operations that meet in time overlap
	})
	return all
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// config is a state of the mailbox, together with the pending operations that have already taken
// effect. Operations are identified by their invocation time, Op.call.
type config struct {
	mailbox
	done []int64 // sorted
}

func (c config) key() string {
	return fmt.Sprintf("%v %q", c.done, []any{c.exists, c.incarnation, c.floor, c.read, c.sent, c.mail})
}

// configs is a set of configurations, indexed by config.key.
type configs map[string]config

func (cs configs) add(c config) (added bool) {
	key := c.key()
	if _, ok := cs[key]; ok {
		return false
	}
	cs[key] = c
	return true
}

// through returns the configurations at the end of op. In all of them, op has taken effect. It
// returns false if the deadline comes first.
func (cs configs) through(key string, op *Op, open []*Op, deadline time.Time) (configs, bool) {
	after, seen := configs{}, configs{}
	var todo []config
	for _, c := range cs {
		todo = append(todo, c)
	}
	for len(todo) > 0 {
		if time.Now().After(deadline) {
			return nil, false
		}
		c := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if i, ok := slices.BinarySearch(c.done, op.call); ok {
			c.done = slices.Delete(slices.Clone(c.done), i, i+1)
			after.add(c)
			continue
		}
		for _, o := range open {
			i, ok := slices.BinarySearch(c.done, o.call)
			if ok {
				continue
			}
			for _, m := range c.step(key, o) {
				if next := (config{m, slices.Insert(slices.Clone(c.done), i, o.call)}); seen.add(next) {
					todo = append(todo, next)
				}
			}
		}
	}
	return after, true
}
