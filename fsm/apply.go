package fsm

import (
	"cmp"

	"github.com/parley-chat/parley/api/parley"
)

// apply applies one command to the state, at most once if it is part of a session. The reply
// depends only on the state and the command, so it is the same on every node. After a storage
// error, st.err is set and the reply is meaningless.
func apply(st *state, o *op) reply {
	// The session does not store this refusal, so an honest client can log in again and repeat its commands
	// under the same numbers. A late copy is refused as well, because a key never comes back.
	if o.as.ticketKey != 0 && o.as.ticketKey != st.ticketKeyID {
		return refusedTicketRevoked
	}
	if o.session == (parley.SessionID{}) {
		return perform(st, o)
	}
	return applyInSession(st, o)
}

// perform authorizes a command and executes it. It does not detect retries.
func perform(st *state, o *op) reply {
	if rep := authorize(st, o); rep.refused() {
		return rep
	}
	if o.command == nil {
		return o.send.apply(st, o.origin)
	}
	st.recent.command = o.pos
	rep := o.command.apply(st, o.origin)
	rep.warning = cmp.Or(rep.warning, st.settleRooms(o.pos))
	return rep
}

// A command has one position, which is the ID of either its message or its events: a watch could not
// order a message and an event with the same ID. But some commands cause more. A ban, for example,
// causes an event, and a notice for each urgent message that it ends. Such work is a follow-up. It runs
// after the last command of the same log entry, at a position of its own. See ADR 108.

// entryPositions is the number of positions in a log entry. Commands can use MaxOps of them, and
// follow-ups the rest.
const entryPositions = 1 << 14

// followUp schedules work for the end of the current log entry. Other commands may come in between, so
// do must check again what it relies on. The state must be valid without it; see runFollowUps.
// The order of the calls decides positions, so it must be the same on all nodes.
func (st *state) followUp(do func(pos uint64)) { st.followUps = append(st.followUps, do) }

// runFollowUps finishes the log entry with the given index, which has the given number of commands. It
// drops the follow-ups for which the entry has no position left, which takes more than 8,000 of them.
func (st *state) runFollowUps(index uint64, commands int) {
	next := commands
	run := func() {
		for i := 0; i < len(st.followUps) && next < entryPositions; i++ { // a follow-up can add more
			st.recent.command = position(index, next)
			st.followUps[i](st.recent.command)
			st.settleRooms(st.recent.command)
			next++
		}
		st.followUps = nil
	}
	run()
	// Events are not replicated, so they come last, where they cannot shift the position of a message.
	st.scheduleUrgentEvents()
	st.finishAlerts()
	run()
}
