package fsm

import "github.com/parley-chat/parley/api/parley"

// apply applies one command to the state, at most once if it is part of a session. The reply
// depends only on the state and the command, so it is the same on every node. After a storage
// error, st.err is set and the reply is meaningless.
func apply(st *state, o *op) reply {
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
	return o.command.apply(st, o.origin)
}
