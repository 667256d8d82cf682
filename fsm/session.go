package fsm

import (
	"bytes"
	"cmp"
	"container/list"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/fifo"
)

// sessionWindow is the maximum number of replies that a session keeps for retries. A client frees
// them by declaring in later commands which replies it has received.
const sessionWindow = 4096

// session deduplicates the commands of one client. It remembers the replies that the client may
// not have received, so that a retry gets the same reply and takes effect only once.
type session struct {
	id         parley.SessionID
	answered   uint64            // the client has received the replies up to this sequence number
	lastUsed   uint64            // position of the session's latest command
	owner      uint64            // who opened the session: a user's incarnation, ownerRoot, or 0 if anonymous
	delta      uint64            // number of the delta that owns this copy; a later delta must clone it
	lruElement *list.Element     // the session's entry in the LRU list of its class
	replies    fifo.Queue[reply] // replies to the commands after answered, in sequence order
}

// last returns the sequence number of the session's last applied command.
func (s *session) last() uint64 { return s.answered + uint64(s.replies.Len()) }

// cost estimates the session's memory in bytes. It must be the same on all nodes, because it
// decides which sessions are evicted.
func (s *session) cost() uint64 { return costSession + costReply*uint64(s.replies.Len()) }

// Each class of clients has its own memory quota for sessions. When that is exceeded, the class's
// least recently used session is evicted. So a new session is never refused, and anonymous clients
// cannot evict the sessions of users.
const (
	classAnonymous = iota
	classUser
	classRoot
	numClasses
)

// sessionClass is the LRU cache of sessions for one class of clients.
type sessionClass struct {
	bytes uint64    // total cost of the sessions in the class
	lru   list.List // elements are *session, least recently used first
}

func classOf(owner uint64) int {
	switch owner {
	case 0:
		return classAnonymous
	case ownerRoot:
		return classRoot
	}
	return classUser
}

// applyInSession applies a command exactly once: a retry gets the stored reply instead.
//
// The first command of a session opens it. An evicted session must never be reopened, because a
// delayed copy of its first command would take effect twice. So each session ID contains the log
// index at which it was created, and sessionFloors has the highest such index evicted from each
// class. An unknown session at or below that floor is refused.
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
		return refusedBadSessionNumbers
	}
	st.dropAnsweredReplies(s, o.answered)
	switch last := s.last(); {
	case o.seq <= s.answered:
		return reply{code: parley.CodeForgotten}
	case o.seq <= last:
		st.touchSession(s, o.pos)
		return *s.replies.At(int(o.seq - s.answered - 1))
	case o.seq > last+1:
		return refusedOutOfOrder.withValue(last)
	case o.seq > s.answered+sessionWindow:
		return refusedSessionWindowFull.withValue(sessionWindow)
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

// AnswerIndex answers the first request of a new client, whose session ID has no log index yet.
// The answer tells the client which index to use, and needs no log entry. only is false for any
// other request, which must go through the log.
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

// loadSessions installs the sessions of a checkpoint, and rebuilds their LRU order.
func (st *state) loadSessions(sessions map[parley.SessionID]*session) {
	st.sessions = sessions
	byUse := slices.SortedFunc(maps.Values(sessions), func(a, b *session) int {
		return cmp.Compare(a.lastUsed, b.lastUsed)
	})
	for _, s := range byUse {
		st.addToClass(s)
	}
}

func (st *state) addToClass(s *session) {
	c := &st.classes[classOf(s.owner)]
	s.lruElement = c.lru.PushBack(s)
	c.bytes += s.cost()
}

// mutableSession returns a session for modification, or nil if there is none. Sessions are
// copy-on-write, because a checkpoint may be writing the version in the older delta.
func (st *state) mutableSession(id parley.SessionID) *session {
	s := st.sessions[id]
	if s == nil || s.delta == st.active.number {
		return s
	}
	c := *s
	c.replies = s.replies.Clone()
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

// evictSessions evicts least recently used sessions until a class is within its quota. It always
// keeps the most recent one.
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

// touchSession marks a session as the most recently used of its class.
func (st *state) touchSession(s *session, pos uint64) {
	s.lastUsed = pos
	st.classes[classOf(s.owner)].lru.MoveToBack(s.lruElement)
}

// dropAnsweredReplies frees the replies up to the sequence number that the client has declared
// received. The session must come from mutableSession, or be new.
func (st *state) dropAnsweredReplies(s *session, answered uint64) {
	if answered <= s.answered {
		return
	}
	n := min(answered-s.answered, uint64(s.replies.Len()))
	s.replies.Drop(int(n))
	s.answered = answered
	st.classes[classOf(s.owner)].bytes -= costReply * n
	st.active.bytes -= costReply * int64(n)
}

// storeReply remembers the reply to a session's next command, for retries. The session must come
// from mutableSession, or be new.
func (st *state) storeReply(s *session, p reply) {
	s.replies.Push(p)
	st.classes[classOf(s.owner)].bytes += costReply
	st.active.bytes += costReply
}

func compareIDs(a, b parley.SessionID) int { return bytes.Compare(a[:], b[:]) }

func (s *session) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, s.answered)
	dst = binary.AppendUvarint(dst, s.lastUsed)
	dst = binary.AppendUvarint(dst, uint64(s.replies.Len()))
	for i := range s.replies.Len() {
		p := s.replies.At(i)
		dst = binary.AppendUvarint(dst, uint64(p.code))
		dst = append(dst, byte(p.reason), byte(p.warning))
		dst = binary.AppendUvarint(dst, p.value)
		dst = binary.AppendUvarint(dst, uint64(p.size))
	}
	return binary.AppendUvarint(dst, s.owner)
}

// sessionRecord loads a session from a checkpoint, and reports whether it is well-formed.
func (v *verifier) sessionRecord(key, payload []byte) bool {
	v.found.sessions++
	s, ok := readSession(key, payload)
	if ok {
		v.sessions[s.id] = s
	}
	return ok
}

func readSession(key, payload []byte) (s *session, ok bool) {
	s = &session{}
	if len(key) != len(s.id) {
		return nil, false
	}
	copy(s.id[:], key)
	r := reader{s: string(payload)}
	s.answered, s.lastUsed = r.uvarint(), r.uvarint()
	for range r.uvarintAtMost(sessionWindow) {
		s.replies.Push(reply{
			code: parley.Code(r.uvarintAtMost(1<<16 - 1)), reason: reason(r.byte()), warning: warning(r.byte()),
			value: r.uvarint(), size: uint32(r.uvarintAtMost(1<<32 - 1)),
		})
	}
	s.owner = r.uvarint()
	return s, r.done()
}
