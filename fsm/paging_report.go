package fsm

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// report returns the report of an urgent message for a user who may see it.
func (st *state) report(u *urgentMessage, user string, now time.Time) parley.Report {
	r := parley.Report{Alarm: st.alarmOf(u, user), Outcome: u.Outcome, Escalated: u.Escalated}
	if u.isOpen() {
		st.audienceAt(u, now).fillReport(&r, user)
	} else {
		u.Final.fillReport(&r)
	}
	return r
}

// fillReport adds the recipients and the escalation to an open report for a user.
func (a *audience) fillReport(r *parley.Report, user string) {
	a.tally().fillReport(r)
	r.Escalated, r.EscalatesAt = a.escalated, a.escalatesAt()
	if a.room != nil && !r.Reachable && len(a.Named) == 0 && a.room.members[user].role >= parley.RoomMember {
		r.NotJoined = a.room.countInvited()
	}
}

func (t tally) fillReport(r *parley.Report) {
	r.Recipients, r.Counts = slices.Clone(t.Recipients), maps.Clone(t.Counts)
	r.Reachable = r.State == parley.UrgentConfirmed ||
		t.Counts[parley.RecipientSent]+t.Counts[parley.RecipientActive] > 0 ||
		t.Counts[parley.RecipientPending] > 0 && r.State == parley.UrgentOpen
}

// countInvited returns the number of users who are invited to the room, and have not joined it.
func (r *room) countInvited() (n int) {
	for _, m := range r.members {
		if m.role == parley.RoomInvited {
			n++
		}
	}
	return n
}

// maySeeReport reports whether an urgent message is in the conversation of a query, and the asker may see its
// report. The names in q are case-folded.
func (st *state) maySeeReport(u *urgentMessage, q parley.GetReport) bool {
	switch {
	case !u.isIn(q.Conversation, q.By):
		return false
	case q.SentWith != 0:
		return u.Sender == q.By && u.Credential == uint64(q.SentWith)
	case !isRoom(u.To):
		return st.existedAt(q.By, u.ID)
	case !st.existedAt(u.To, u.ID):
		return false
	}
	role := st.rooms[u.To].members[q.By].role
	return role >= parley.RoomMember || role == parley.RoomInvited && u.names(q.By)
}

// findReport returns the urgent message that a query asks for, or nil. The names in q are case-folded.
func (st *state) findReport(q parley.GetReport) *urgentMessage {
	if q.ID != 0 {
		if u := st.urgentMessage(q.ID); u != nil && st.maySeeReport(u, q) {
			return u
		}
		return nil
	}
	newest := func(list []*urgentMessage, match func(*urgentMessage) bool) *urgentMessage {
		for _, u := range slices.Backward(list) {
			if st.maySeeReport(u, q) && match(u) {
				return u
			}
		}
		return nil
	}
	isForAsker := func(u *urgentMessage) bool { return st.audienceOf(u).notifies(q.By) }
	always := func(*urgentMessage) bool { return true }
	return cmp.Or(newest(st.urgent, isForAsker), newest(st.urgent, always), newest(st.endedUrgent, always))
}

// chooseReport returns the report of an urgent message or of alerts, whichever answers a query better. A person's
// message wins if both are open and equally meant for the asker.
func (st *state) chooseReport(q parley.GetReport, now time.Time) (parley.Report, bool) {
	u := st.findReport(q)
	alerts, forAsker, found := st.findAlertReport(q, now)
	switch {
	case u == nil:
		return alerts, found
	case !found:
	case u.isOpen() && forAsker && !st.audienceOf(u).notifies(q.By),
		!u.isOpen() && (alerts.State == parley.UrgentOpen || alerts.Message.ID > u.ID):
		return alerts, true
	}
	return st.report(u, q.By, now), true
}

func (f *FSM) getReport(q parley.GetReport) parley.Result {
	q.Conversation, _ = foldConversation(q.Conversation) // an invalid name has no report
	q.By, _ = foldConversation(q.By)                     // a webhook has the name of its room
	now := f.cfg.Now()
	result := refusedNoSuchReport.result()
	f.mu.RLock()
	if report, found := f.st.chooseReport(q, now); found {
		q.ID = report.Message.ID
		result = parley.Result{Reports: []parley.Report{report}}
		if q.SentWith != 0 { // such a token may not see who is in the room
			result.Reports[0].NotJoined = 0
		}
	}
	f.mu.RUnlock()
	if result.Code == parley.CodeOK && result.Reports[0].Alerts == 0 && result.Reports[0].State != parley.UrgentOpen && q.SentWith == 0 {
		found := f.history(parley.History{Of: q.Conversation, By: q.By, After: q.ID - 1, Limit: 1}).Messages
		if len(found) == 1 && found[0].ID == q.ID {
			result.Reports[0].Message.Body = excerpt(found[0].Body)
		}
	}
	return result
}

// previewReport runs the checks of an urgent message, and reports on one that it does not store. The caller
// must have checked that the user has logged in.
func (f *FSM) previewReport(q parley.PreviewReport) parley.Result {
	user, displayName, rep := foldName(q.By, parley.CodeNoSuchUser)
	if rep.refused() {
		return rep.result()
	}
	urgent := parley.MakeAttributes(map[string]string{parley.AttrUrgent: "true"})
	checked, rep := checkSend(parley.Send{To: q.Conversation, Body: q.Body, Attributes: urgent}, nil, nil)
	if rep.refused() {
		return rep.result()
	}
	send := &sendCmd{
		origin:    origin{as: actor{kind: asUser, name: user}},
		to:        checked.To,
		text:      displayName + string(checked.Attributes),
		senderLen: len(displayName),
		attrLen:   len(checked.Attributes),
	}
	now := f.cfg.Now()
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	if st.directory.get(send.to) == nil {
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	r := st.rooms[send.to]
	if r != nil {
		if rep := r.checkCanSend(r.members[user], false); rep.refused() {
			return rep.result()
		}
		send.candidates = send.attributes().Get(parley.AttrMentions)
	}
	if rep := st.admitUrgent(send, r); rep.refused() {
		return rep.result()
	}
	u := st.newUrgent(send)
	u.Time = now
	report := st.report(u, user, now)
	report.Message = nil
	if !report.EscalatesAt.IsZero() {
		report.EscalatesAfter = report.EscalatesAt.Sub(now)
	}
	return parley.Result{Reports: []parley.Report{report}}
}

// eachOpenUrgent yields the open urgent messages, oldest first. It holds the state's lock while it yields,
// and releases it in between, so that commands never wait for all of them.
func (f *FSM) eachOpenUrgent() iter.Seq2[*state, *urgentMessage] {
	return func(yield func(*state, *urgentMessage) bool) {
		var after parley.MessageID
		yieldNext := func() bool {
			f.mu.RLock()
			defer f.mu.RUnlock()
			i, _ := searchUrgent(f.st.urgent, after+1)
			if i == len(f.st.urgent) {
				return false
			}
			after = f.st.urgent[i].ID
			return yield(f.st, f.st.urgent[i])
		}
		for yieldNext() {
		}
	}
}

// Urgent is an open urgent message, as the leader needs it to send notifications.
type Urgent struct {
	ID      parley.MessageID
	Time    time.Time // when the message was sent
	Mailbox string    // name of the room, DM history or user's mailbox that holds the message
	From    string    // the sender's display name
	// Revision changes when the message's recipients or their devices may have changed. It is not replicated.
	Revision uint64 `cbor:"-"`
}

// OpenUrgent returns the urgent message with the given ID. It returns false if the message is no
// longer open, for example because it was confirmed or redacted.
func (f *FSM) OpenUrgent(id parley.MessageID) (Urgent, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if u := f.st.openUrgentMessage(id); u != nil {
		return u.Urgent, true
	}
	return Urgent{}, false
}

// OpenUrgentCount returns the number of open urgent messages.
func (f *FSM) OpenUrgentCount() int {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return len(f.st.urgent)
}

// UrgentOutcome returns the state of an urgent message. It is zero if the cluster has forgotten the message.
func (f *FSM) UrgentOutcome(id parley.MessageID) parley.Outcome {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if u := f.st.urgentMessage(id); u != nil {
		return u.Outcome
	}
	return parley.Outcome{}
}

// UrgentChanged returns a channel that gets a value after an urgent message or an alert has begun, changed or
// ended. Changes are coalesced, and there can be only one receiver.
func (f *FSM) UrgentChanged() <-chan struct{} { return f.urgentChanged }

// UrgentDue returns what the leader must commit now, so that urgent messages escalate and end in time.
// There may be more afterwards.
//
// ageOf returns how long a message has been open. It runs while the state is locked, so it must not use f.
func (f *FSM) UrgentDue(ageOf func(Urgent) time.Duration) (p UrgentProgress) {
	if f.OpenUrgentCount() == 0 {
		return p
	}
	now := f.cfg.Now()
	for st, u := range f.eachOpenUrgent() {
		age := ageOf(u.Urgent)
		a := st.audienceOf(u)
		a.activeAt = now
		if a.escalatesBy(age) {
			p.Escalate = append(p.Escalate, u.ID)
		} else if age >= parley.UrgentFor && len(p.End) < maxEndedAtOnce {
			p.End = append(p.End, u.ID)
		}
		// Unless this is stored, the message would escalate when the user has been idle for a while, or when a
		// node that has not heard of the user becomes the leader.
		for _, user := range a.first {
			if u.reached[user] == 0 && a.includes(user) && a.statusOf(user) == parley.RecipientActive {
				p.Reached = append(p.Reached, Reached{Message: u.ID, User: user, Incarnation: st.directory.get(user).incarnation})
			}
		}
		if len(p.Escalate)+len(p.Reached) >= maxUrgentProgress {
			break
		}
	}
	return p
}

// maxEndedAtOnce limits how many urgent messages one command ends because of their age.
const maxEndedAtOnce = 256

// maxUrgentProgress roughly limits the size of one command, because chat messages wait behind it.
const maxUrgentProgress = 1024
