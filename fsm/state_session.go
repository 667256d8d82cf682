package fsm

import (
	"bytes"
	"cmp"
	"container/list"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/parley-chat/parley"
)

// sessionWindow is the maximum number of replies that a session keeps. The client declares them
// answered with its next commands.
const sessionWindow = 4096

// session is what the state remembers to recognise retries.
type session struct {
	id         parley.SessionID
	answered   uint64        // the client has declared the commands up to this number answered
	lastUsed   uint64        // position of the last command
	owner      uint64        // see actor.owner
	delta      uint64        // number of the delta that may change it
	lruElement *list.Element // in sessionClass.order
	replies    queue[reply]  // to the commands after answered
}

// last returns the number of the last command that was applied.
func (s *session) last() uint64 { return s.answered + uint64(s.replies.len()) }

// cost returns about how many bytes of memory the session needs. All nodes must agree,
// because they forget sessions by it.
func (s *session) cost() uint64 { return costSession + costReply*uint64(s.replies.len()) }

// Each class of clients has its own memory for sessions. If it is full, the class's least
// used session is forgotten. So a client is never refused, and strangers cannot make the
// state forget the sessions of users.
const (
	classAnonymous = iota
	classUser
	classAdmin
	numClasses
)

// sessionClass is the sessions of one class.
type sessionClass struct {
	bytes uint64
	lru   list.List // of *session, the least used first
}

func classOf(owner uint64) int {
	switch owner {
	case 0:
		return classAnonymous
	case ownerAdmin:
		return classAdmin
	}
	return classUser
}

// applyInSession applies a command of a session, unless it is a retry.
//
// The first command of a session opens it. But a session that was forgotten must not be
// opened again, because a late copy of its first command would take effect twice. An ID has
// the log index at its birth. floors has the greatest one that was forgotten in each class.
// Older IDs are over.
func applyInSession(st *state, o *op) reply {
	here, owner := o.pos>>16, o.as.owner()
	over := reply{code: parley.CodeSessionOver, reason: reasonIndex, value: here}
	s := st.mutableSession(o.session)
	opens := s == nil
	if opens {
		if birth := o.session.Index(); birth <= st.sessionFloors[classOf(owner)] || birth >= here {
			return over
		}
		s = &session{id: o.session, owner: owner}
	}
	if s.owner != owner {
		return over
	}
	if o.answered >= o.seq {
		return reply{code: parley.CodeBadRequest, reason: reasonNumbers}
	}
	st.dropAnsweredReplies(s, o.answered)
	switch last := s.last(); {
	case o.seq <= s.answered:
		return reply{code: parley.CodeForgotten}
	case o.seq <= last:
		st.touchSession(s, o.pos)
		return *s.replies.at(int(o.seq - s.answered - 1))
	case o.seq > last+1:
		return reply{code: parley.CodeOutOfOrder, reason: reasonOrder, value: last}
	case o.seq > s.answered+sessionWindow:
		return reply{code: parley.CodeOverloaded, reason: reasonWindow, value: sessionWindow}
	}
	p := perform(st, o)
	if opens {
		st.addSession(s)
	}
	st.storeReply(s, p)
	st.touchSession(s, o.pos)
	st.evictSessions(classOf(owner))
	return p
}

// AnswerIndex answers the first request of a new client, which only asks for an index for its session.
// It needs no log entry.
func (f *FSM) AnswerIndex(r parley.Request) (answer parley.Result, only bool) {
	index := f.Applied()
	if r.Session == (parley.SessionID{}) || r.Session.Index() != 0 || index == 0 {
		return parley.Result{}, false
	}
	return Explain(parley.Result{Code: parley.CodeSessionOver, Index: index}, r), true
}

// HasSession reports whether the state remembers a session.
func (f *FSM) HasSession(id parley.SessionID) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.sessions[id] != nil
}

// loadSessions takes the sessions of a checkpoint into the state.
func (st *state) loadSessions(sessions map[parley.SessionID]*session) {
	st.sessions = sessions
	byUse := slices.SortedFunc(maps.Values(sessions), func(a, b *session) int { return cmp.Compare(a.lastUsed, b.lastUsed) })
	for _, s := range byUse {
		st.addToClass(s)
	}
}

func (st *state) addToClass(s *session) {
	c := &st.classes[classOf(s.owner)]
	s.lruElement = c.lru.PushBack(s)
	c.bytes += s.cost()
}

// mutableSession returns a session that may be changed, or nil if there is none. If the older
// delta has the session, that delta keeps its version, and the state gets a copy.
func (st *state) mutableSession(id parley.SessionID) *session {
	s := st.sessions[id]
	if s == nil || s.delta == st.active.number {
		return s
	}
	c := *s
	c.replies = s.replies.clone()
	c.lruElement.Value = &c
	st.putSession(&c)
	return &c
}

func (st *state) addSession(s *session) {
	st.addToClass(s)
	st.putSession(s)
}

func (st *state) putSession(s *session) {
	s.delta = st.active.number
	st.sessions[s.id], st.active.sessions[s.id] = s, s
	st.active.bytes += int64(s.cost())
}

// evictSessions makes space for the session that was just used.
func (st *state) evictSessions(class int) {
	c := &st.classes[class]
	for c.bytes > st.limits.sessionQuota(class) && c.lru.Len() > 1 {
		s := c.lru.Remove(c.lru.Front()).(*session)
		c.bytes -= s.cost()
		st.sessionFloors[class] = max(st.sessionFloors[class], s.id.Index())
		delete(st.sessions, s.id)
		st.active.sessions[s.id] = nil
		st.active.bytes += costName
	}
}

// touchSession makes a session the last one to be forgotten.
func (st *state) touchSession(s *session, pos uint64) {
	s.lastUsed = pos
	st.classes[classOf(s.owner)].lru.MoveToBack(s.lruElement)
}

// dropAnsweredReplies deletes the replies up to a number that the client has declared answered. The
// session may be changed.
func (st *state) dropAnsweredReplies(s *session, answered uint64) {
	if answered <= s.answered {
		return
	}
	n := min(answered-s.answered, uint64(s.replies.len()))
	s.replies.drop(int(n))
	s.answered = answered
	st.classes[classOf(s.owner)].bytes -= costReply * n
	st.active.bytes -= costReply * int64(n)
}

// storeReply stores the reply to the next command of a session that may be changed.
func (st *state) storeReply(s *session, p reply) {
	s.replies.push(p)
	st.classes[classOf(s.owner)].bytes += costReply
	st.active.bytes += costReply
}

func compareIDs(a, b parley.SessionID) int { return bytes.Compare(a[:], b[:]) }

func (s *session) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, s.answered)
	dst = binary.AppendUvarint(dst, s.lastUsed)
	dst = binary.AppendUvarint(dst, uint64(s.replies.len()))
	for i := range s.replies.len() {
		p := s.replies.at(i)
		dst = binary.AppendUvarint(dst, uint64(p.code))
		dst = append(dst, byte(p.reason))
		dst = binary.AppendUvarint(dst, p.value)
		dst = binary.AppendUvarint(dst, uint64(p.size))
	}
	return binary.AppendUvarint(dst, s.owner)
}

func readSession(key, payload []byte) (s *session, ok bool) {
	s = &session{}
	if len(key) != len(s.id) {
		return nil, false
	}
	copy(s.id[:], key)
	r := reader{s: string(payload)}
	s.answered, s.lastUsed = r.uvarint(), r.uvarint()
	for range r.small(sessionWindow) {
		s.replies.push(reply{
			code: parley.Code(r.small(1<<16 - 1)), reason: reason(r.byte()),
			value: r.uvarint(), size: uint32(r.small(1<<32 - 1)),
		})
	}
	s.owner = r.uvarint()
	return s, r.done()
}
