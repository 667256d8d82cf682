package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// A DM history is one user's copy of the direct messages exchanged with one other user, the peer.
// It is a mailbox of its own, because the user's main mailbox deletes messages once they are
// acknowledged. Each of the two users has a separate history, so neither can make the other one
// lose messages.

// dmName returns the mailbox name of user's DM history with other. It begins with a space, so it
// cannot collide with a user or a room, and sorts before all of them.
func dmName(user, other string) string { return dmPrefix + user + " " + other }

// splitDMName returns the owner and the peer of a DM history. ok is false if name is not that of a
// DM history.
func splitDMName(name string) (user, other string, ok bool) {
	name, ok = strings.CutPrefix(name, dmPrefix)
	user, other, both := strings.Cut(name, " ")
	return user, other, ok && both
}

const (
	dmPrefix     = " "           // begins the mailbox name of every DM history
	maxDMName    = 2*maxName + 2 // bytes of such a name
	afterDMNames = "!"           // sorts after all DM histories, and before all users and rooms
)

// A direct message is stored up to three times, at consecutive positions. The copy in the
// recipient's mailbox has the position of the command, and the others add these offsets.
const (
	copyReceived = 1 // the copy in the recipient's DM history
	copySent     = 2 // the copy in the sender's DM history
	copyMask     = 3 // the bits of a position that tell the copies of a direct message apart
)

// mailboxesOfCopies returns the names of the mailboxes that can have a copy of a message, by the offset of
// that copy. A message to a room has only the first.
func mailboxesOfCopies(sender, to string) [3]string {
	return [...]string{0: to, copyReceived: dmName(to, sender), copySent: dmName(sender, to)}
}

// dmIndex lists the DM histories of all users.
type dmIndex struct {
	dmPeers map[string][]string // for each user, the folded names of the peers
	count   uint64              // number of DM histories in the cluster
}

// storeDMCopies adds a direct message to the DM histories of its recipient and its sender. It does
// nothing if the sender is not a user, or if DM histories are turned off.
func (st *state) storeDMCopies(send *sendCmd, to *mailbox) {
	from := send.sender()
	sender := st.directory.get(from)
	isOff := st.limits.DMHistory == NoDMHistory && send.editOf == 0 // an edit goes where its message still is
	if isOff || from == "" || sender == nil {
		return
	}
	_, recipient := st.directory.names(to)
	_, displayName := st.directory.names(sender)
	st.storeDMCopy(send, send.to, from, displayName, send.pos+copyReceived)
	if from == send.to {
		return
	}
	if m := st.storeDMCopy(send, from, send.to, recipient, send.pos+copySent); m != nil {
		m := m.public(send.pos)
		m.To = recipient
		st.events = append(st.events, Event{Kind: EventMail, Key: from, Incarnation: sender.incarnation, Message: m})
	}
}

// storeDMCopy adds a copy of a message to user's DM history with other, and returns the copy. It
// drops the oldest messages as Limits.DMHistory and the space quota require. It stores nothing and
// returns nil if that cannot free enough space, or if a new history would exceed its quota.
func (st *state) storeDMCopy(send *sendCmd, user, other, displayName string, pos uint64) *message {
	name := dmName(user, other)
	box := st.directory.get(name)
	var meta mailboxMeta
	if box != nil {
		meta = box.mailboxMeta
	}
	excess, _ := st.spaceToFree(send, true, meta, send.size())
	if send.editOf != 0 { // the space for an edit was checked before it was accepted
		if box == nil || !st.directory.has(box, send.editOf|pos&copyMask) {
			return nil
		}
		return new(st.appendMessage(box, pos, send))
	}
	if box == nil {
		if st.dmIndex.count >= send.as.quota(maxAllDMs) || excess > 0 {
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
	m := st.appendMessage(box, pos, send)
	return &m
}

// dmEvictionBatch is how many DM histories of a user are evicted at once. Ranking all of them is
// slow, so it should not happen for every new peer.
const dmEvictionBatch = maxDMs / 20

// evictDMs makes room for new DM histories of a user, by deleting the least recently active ones.
// Histories to which the user has not contributed lately go first. Otherwise an attacker with many
// names could displace all real conversations.
func (st *state) evictDMs(user string) {
	type dm struct {
		other       string
		userHasSent bool
		last        uint64
	}
	var all []dm
	for _, other := range st.dmPeers[user] {
		box := st.directory.get(dmName(user, other))
		all = append(all, dm{other, st.hasSentRecently(box), st.lastPosition(box)})
	}
	slices.SortFunc(all, func(a, b dm) int {
		switch {
		case a.userHasSent && !b.userHasSent:
			return 1
		case b.userHasSent && !a.userHasSent:
			return -1
		}
		return cmp.Compare(a.last, b.last)
	})
	for _, t := range all[:dmEvictionBatch] {
		st.removeDM(user, t.other)
	}
}

// recentDMs is how many of a DM history's newest messages hasSentRecently examines.
const recentDMs = 100

// hasSentRecently reports whether the owner of a DM history sent any of its newest messages.
func (st *state) hasSentRecently(dm *mailbox) bool {
	n := int(dm.count())
	for i := max(n-recentDMs, 0); i < n; i++ {
		pos := st.directory.position(dm, i)
		if pos&copyMask == copySent && !st.publicMessage(pos).Attributes.IsSystem() { // the peer can cause a notice
			return true
		}
	}
	return false
}

// removeDM deletes user's DM history with other. The peer's own history is not affected.
func (st *state) removeDM(user, other string) {
	name := dmName(user, other)
	for _, u := range st.urgent {
		if u.Mailbox == name { // nobody must be able to stop it by causing an eviction
			u.Mailbox = u.To
			st.putUrgent(u)
		}
	}
	st.removeMailbox(st.directory.get(name))
	st.dmPeers[user] = slices.DeleteFunc(st.dmPeers[user], func(s string) bool { return s == other })
	if len(st.dmPeers[user]) == 0 {
		delete(st.dmPeers, user)
	}
	st.dmIndex.count--
}

// lastPosition returns the position of a mailbox's newest message, or of the mailbox's creation if
// it is empty.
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

// users returns the number of users: all mailboxes that are neither rooms nor DM histories.
func (st *state) users() uint64 { return st.mailboxes - uint64(len(st.rooms)) - st.dmIndex.count }
