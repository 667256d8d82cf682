package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
)

// A talk is what a user and another person have said to each other, as the user keeps it.
// It is a mailbox without readers, beside the mail that is not read yet: that mail is
// deleted when it is acknowledged. Each of the two has a talk of its own, so nobody can
// delete what the other one keeps.
//
// The name of a talk has both names. It begins with a space, so it is no name of a user, and
// lists of users begin after it.
func dmName(user, other string) string { return dmPrefix + user + " " + other }

// splitDMName returns the two users of a talk, by the name of the talk.
func splitDMName(name string) (user, other string, ok bool) {
	name, ok = strings.CutPrefix(name, dmPrefix)
	user, other, both := strings.Cut(name, " ")
	return user, other, ok && both
}

const (
	dmPrefix     = " "
	maxDMName    = 2*maxName + 2
	afterDMNames = "!" // no name is between the talks and this
)

// A message between two users is stored up to three times, under three positions in a row.
const (
	copyReceived = 1 // in the recipient's talk
	copySent     = 2 // in the sender's talk
	copyMask     = 3 // the bits of a position that say which copy it is
)

// dmIndex is the index of all talks: for each user, the folded names of the others.
type dmIndex struct {
	dmPeers map[string][]string
	count   uint64
}

// storeDMCopies adds a message to the talks of its sender and its recipient.
func (st *state) storeDMCopies(o *op, to *mailbox) {
	from := o.speaker()
	sender := st.directory.get(from)
	if st.limits.DMHistory == NoDMHistory || from == "" || sender == nil {
		return
	}
	_, recipient := st.directory.names(to)
	_, displayName := st.directory.names(sender)
	st.storeDMCopy(o, o.name, from, displayName, o.pos+copyReceived)
	if from == o.name {
		return
	}
	if m := st.storeDMCopy(o, from, o.name, recipient, o.pos+copySent); m != nil {
		m := m.public(o.pos)
		m.To = recipient
		st.events = append(st.events, Event{Kind: EventMail, Key: from, Incarnation: sender.incarnation, Message: m})
	}
}

// storeDMCopy adds a copy of a message to a talk, and returns it. If there is no space for more history, the
// talk first drops its oldest messages. If they do not free enough, storeDMCopy returns nil. It also does that
// if it would need a new talk, and there are too many.
func (st *state) storeDMCopy(o *op, user, other, displayName string, pos uint64) *message {
	name, size := dmName(user, other), uint64(len(o.text))
	box, numbers := st.directory.get(name), mailboxMeta{}
	if box != nil {
		numbers = box.mailboxMeta
	}
	excess, _ := st.spaceToFree(o, true, numbers, size)
	if o.edits != 0 { // refuseEdit has found space for it
		if box == nil {
			return nil
		}
		return new(st.appendMessage(box, pos, o))
	}
	if box == nil {
		if st.dmIndex.count >= o.as.quota(maxAllDMs) || excess > 0 {
			return nil
		}
		if len(st.dmPeers[user]) >= maxDMs {
			st.evictDMs(user)
		}
		box = st.addMailbox(name, displayName, parley.Incarnation(pos))
		st.dmIndex.add(user, other)
	}
	n := st.editIndexes[box.incarnation].countOverLimit(box, st.limits.DMHistory-1)
	if excess > 0 {
		older := st.countToFree(box, excess)
		if older == 0 {
			return nil
		}
		n = max(n, older)
	}
	if n > 0 {
		st.removeOldest(box, n)
	}
	m := st.appendMessage(box, pos, o)
	return &m
}

// evictDMs deletes the talks of a user that were silent for the longest time. Talks in which the user
// does not speak come first. Otherwise strangers could push out all others. To look at all talks takes
// long, so it deletes many of them.
func (st *state) evictDMs(user string) {
	type dm struct {
		other  string
		speaks bool
		last   uint64
	}
	var all []dm
	for _, other := range st.dmPeers[user] {
		box := st.directory.get(dmName(user, other))
		all = append(all, dm{other, st.hasSentRecently(box), st.lastPosition(box)})
	}
	slices.SortFunc(all, func(a, b dm) int {
		switch {
		case a.speaks && !b.speaks:
			return 1
		case b.speaks && !a.speaks:
			return -1
		}
		return cmp.Compare(a.last, b.last)
	})
	for _, t := range all[:maxDMs/20] {
		st.removeDM(user, t.other)
	}
}

// hasSentRecently returns whether the user of a talk has sent one of its last 100 messages.
func (st *state) hasSentRecently(dm *mailbox) bool {
	n := int(dm.count())
	for i := max(n-100, 0); i < n; i++ {
		if st.directory.position(dm, i)&copyMask == copySent {
			return true
		}
	}
	return false
}

func (st *state) removeDM(user, other string) {
	st.removeMailbox(st.directory.get(dmName(user, other)))
	st.dmPeers[user] = slices.DeleteFunc(st.dmPeers[user], func(s string) bool { return s == other })
	if len(st.dmPeers[user]) == 0 {
		delete(st.dmPeers, user)
	}
	st.dmIndex.count--
}

// lastPosition returns the position of the last message that a mailbox keeps, or of its creation.
func (st *state) lastPosition(box *mailbox) uint64 {
	if box.count() == 0 {
		return uint64(box.incarnation)
	}
	return st.directory.position(box, int(box.count())-1)
}

func (t *dmIndex) add(user, other string) {
	t.dmPeers[strings.Clone(user)] = append(t.dmPeers[user], strings.Clone(other))
	t.count++
}

// users returns the number of users. Rooms and talks have mailboxes, too.
func (st *state) users() uint64 { return st.mailboxes - uint64(len(st.rooms)) - st.dmIndex.count }
