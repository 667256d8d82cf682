package fsm

import "github.com/parley-chat/parley/api/parley"

// notice is a message from the cluster itself; see [parley.AttrSystem]. All names are case-folded.
type notice struct {
	to   string           // the room or the user that gets it
	text string           // must make sense without the attributes, which plain clients do not show
	re   parley.MessageID // the message that it is about, or 0

	// peer, for a notice to a user, puts it among that user's direct messages with the peer, where both
	// see it. Without a peer, it has no sender and is only in the user's mailbox.
	peer string
	// mention, for a notice to a room, is a member whom it mentions, so that this member is notified.
	mention string
}

// maxNoticesOverQuota is how many notices in a row a mailbox takes although a quota or the disk is full.
const maxNoticesOverQuota = 20

// postNotice stores a notice at the end of the current log entry, if its recipient still exists then.
// The caller must bound how many notices a client can cause.
func (st *state) postNotice(n notice) {
	st.followUp(func(pos uint64) { st.storeNotice(n, pos) })
}

// storeNotice stores a notice like any other message. A full room evicts its oldest messages for it.
func (st *state) storeNotice(n notice, pos uint64) {
	box, r := st.directory.get(n.to), st.rooms[n.to]
	if box == nil {
		return
	}
	send := st.composeNotice(n, pos)
	evict, rep := st.planSpace(send, box, r)
	overQuota := rep.refused() || st.limits.DiskFull && r == nil
	if overQuota && st.endsWithNotices(box, maxNoticesOverQuota) {
		return
	}
	if evict > 0 {
		st.dropOldest(box, evict)
	}
	st.storeSend(send, box, r)
}

// composeNotice returns the message for a notice. Clients tell the conversation of a message by its
// sender, so that is the room, as for a webhook, or the peer.
func (st *state) composeNotice(n notice, pos uint64) *sendCmd {
	send := &sendCmd{origin: origin{as: actor{kind: asUser}, pos: pos}, to: n.to}
	attrs := map[string]string{
		parley.AttrKind:   parley.KindNotice,
		parley.AttrName:   parley.SystemName,
		parley.AttrSystem: "true",
	}
	if n.re != 0 {
		attrs[parley.AttrRe] = n.re.String()
	}
	if r := st.rooms[n.to]; r != nil {
		send.as.name = n.to
		if r.members[n.mention].role >= parley.RoomMember {
			attrs[parley.AttrMentions] = st.displayName(n.mention, n.mention)
			send.mentioned = []userID{st.directory.userID(n.mention)}
		}
		send.author = st.directory.userID(n.to)
	} else if st.directory.get(n.peer) != nil {
		send.as.name = n.peer
	}
	from := st.displayName(send.as.name, send.as.name)
	send.text, send.senderLen = from+n.text, len(from)
	send.setAttributes(attrs)
	return send
}

// endsWithNotices reports whether the n newest messages of a mailbox are all notices of the cluster.
func (st *state) endsWithNotices(box *mailbox, n int) bool {
	count := int(box.count())
	for i := count - n; i < count; i++ {
		if i < 0 || !st.publicMessage(st.directory.position(box, i)).Attributes.IsSystem() {
			return false
		}
	}
	return true
}
