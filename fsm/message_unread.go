package fsm

import (
	"math"
	"slices"
	"sort"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/fifo"
)

// unreadIndex summarizes the messages of one room or DM history, so that a query can count the
// unread ones and find mentions without reading any message. It is the same for all readers. It is
// not stored: verify rebuilds it from the messages. No command's result depends on it. See ADR 106.
//
// An edited message has several versions: the original and its edits. Its mentions are those of the
// newest version. It counts as unread at exactly one of them, which is the newest edit with
// parley.AttrAgain, or else the original. A mention that a later edit has added counts at that edit.
type unreadIndex struct {
	// summaries runs parallel to the mailbox's messages, but can be shorter. The missing ones are 0,
	// so a DM history that has only plain texts needs no index.
	summaries fifo.Queue[summary]
	mentions  fifo.Queue[mention] // in log order
}

// summary describes one stored message: the userID of its author, and the flags below. 0 is a text
// in a DM history, where the position tells the author.
type summary uint32

const (
	summaryNotText    summary             = 1 << (31 - iota) // a reaction, an edit or the like, whether deleted or not
	summaryNotCounted                                        // no message counts as unread at this position
	summaryObsolete                                          // deleted, or replaced by an edit: its mentions no longer hold
	summaryUrgent                                            // an urgent message
	summaryAuthor     = summaryUrgent - 1                    // the mask for the author

	summaryGone = summaryNotCounted | summaryObsolete
)

func (s summary) has(flag summary) bool { return s&flag != 0 }
func (s summary) author() userID        { return userID(s & summaryAuthor) }

// userID identifies a user in an unreadIndex: the slot of the user's mailbox, plus 1. A slot is
// reused after its user is deleted. That is harmless, because the new user joins each room later, and
// no message from before a member joined is unread.
type userID uint32

const (
	noUser   userID = 0
	allUsers userID = math.MaxUint32 // whom "@all" mentions
)

// userID returns the ID of the user with a folded name, or noUser.
func (t *directory) userID(name string) userID {
	if box := t.get(name); box != nil {
		return userID(box.slot + 1)
	}
	return noUser
}

// mention records that one version of a message mentions a user. It stays when that version becomes
// obsolete, because removing it would shift all later ones.
type mention struct {
	user     userID
	version  shortNumber // the original or the edit that has the mention
	counted  shortNumber // where the mention counts as unread, as long as this is the newest version
	original shortNumber
}

// shortNumber is the low half of a message's sequence number. That identifies it among the messages
// that its mailbox retains.
type shortNumber uint32

// shortNumberAt returns the number of a mailbox's i-th message, counted from the oldest.
func (box *mailbox) shortNumberAt(i int) shortNumber { return shortNumber(box.removed + 1 + uint64(i)) }

// indexOf is the inverse of shortNumberAt. It is negative for a message that was removed.
func (box *mailbox) indexOf(n shortNumber) int { return int(int32(n - box.shortNumberAt(0))) }

// summaryAt returns the summary of the mailbox's i-th message. x may be nil.
func (x *unreadIndex) summaryAt(i int) summary {
	if x == nil || i >= x.summaries.Len() {
		return 0
	}
	return *x.summaries.At(i)
}

// addFlags sets bits in the summary of the mailbox's i-th message.
func (x *unreadIndex) addFlags(i int, flags summary) {
	for x.summaries.Len() <= i {
		x.summaries.Push(0)
	}
	*x.summaries.At(i) |= flags
}

// histories indexes the messages of all rooms and DM histories. It refers to the maps of a state,
// or of a checkpoint that is being loaded.
type histories struct {
	directory *directory
	edits     editIndexes
	unread    unreadIndexes
}

// unreadIndexes holds the unreadIndex of each mailbox that has one, by the mailbox's incarnation.
type unreadIndexes map[parley.Incarnation]*unreadIndex

// of returns the index of a mailbox, which it creates if necessary.
func (all unreadIndexes) of(box *mailbox) *unreadIndex {
	x := all[box.incarnation]
	if x == nil {
		x = new(unreadIndex)
		all[box.incarnation] = x
	}
	return x
}

func (st *state) histories() histories {
	return histories{st.directory, st.editIndexes, st.unreadIndexes}
}

// participants are the users of a message in a room. A direct message has none.
type participants struct {
	author    userID
	mentioned []userID // as in parley.AttrMentions
}

// addUnread indexes the message that was just appended to a room or a DM history. An edit must not
// be in the editIndex yet. attrs is "" for a redacted message.
func (h histories) addUnread(box *mailbox, header *messageHeader, attrs parley.Attributes, who participants) {
	i := int(box.count()) - 1
	s := summary(who.author)
	counted, original := i, i
	urgent := attrs.Urgent()
	switch {
	case header.editOf != 0:
		s |= summaryNotText
		again := attrs.Get(parley.AttrAgain) != ""
		var found bool
		if counted, original, found = h.supersede(box, header.editOf, again); !found || header.redacted {
			s |= summaryGone
			break
		}
		urgent = h.unread.of(box).summaryAt(original).has(summaryUrgent)
		if again {
			counted = i
		} else {
			s |= summaryNotCounted
		}
	case header.notText:
		s |= summaryNotText | summaryGone
	case header.redacted:
		s |= summaryGone
	case urgent:
		s |= summaryUrgent
	}
	if s == 0 {
		return
	}
	x := h.unread.of(box)
	x.addFlags(i, s)
	if s.has(summaryObsolete) {
		return
	}
	if urgent && len(who.mentioned) == 0 { // as in parley.Attributes.Mentions
		who.mentioned = []userID{allUsers}
	}
	var earlier []mention // of the version that an edit replaces, unless the whole message is new again
	if counted != i {
		versions := h.versions(box, header.editOf)
		earlier = x.mentionsOf(box, versions[len(versions)-1])
	}
	added := addedMentions(attrs, who.mentioned)
	for _, user := range who.mentioned {
		m := mention{user, box.shortNumberAt(i), box.shortNumberAt(counted), box.shortNumberAt(original)}
		if slices.Contains(added, user) {
			m.counted = m.version
		} else if kept, ok := findMention(earlier, user); ok {
			m.counted = kept.counted
		}
		x.mentions.Push(m)
	}
}

// addedMentions returns the users in parley.AttrAddedMentions, given those in parley.AttrMentions.
func addedMentions(attrs parley.Attributes, mentioned []userID) (added []userID) {
	names := strings.Fields(attrs.Get(parley.AttrAddedMentions))
	if len(names) == 0 {
		return nil
	}
	for k, who := range strings.Fields(attrs.Get(parley.AttrMentions)) {
		if slices.Contains(names, who) {
			added = append(added, mentioned[k])
		}
	}
	return added
}

// findMention returns the mention of a user, or else that of everybody.
func findMention(mentions []mention, user userID) (mention, bool) {
	for _, wanted := range [...]userID{user, allUsers} {
		if k := slices.IndexFunc(mentions, func(m mention) bool { return m.user == wanted }); k >= 0 {
			return mentions[k], true
		}
	}
	return mention{}, false
}

// mentionsOf returns a copy of the mentions of a mailbox's i-th message.
func (x *unreadIndex) mentionsOf(box *mailbox, i int) []mention {
	return slices.Clone(x.mentions.All()[x.mentionsAmongFirst(box, i):x.mentionsAmongFirst(box, i+1)])
}

// supersede makes all versions of a message obsolete, because it has a new edit. If again is true, the
// message will count at that edit instead. supersede returns the indexes at which the message has
// counted so far, and of its original. found is false if the mailbox has no such text, or it is deleted.
func (h histories) supersede(box *mailbox, id uint64, again bool) (counted, original int, found bool) {
	versions := h.versions(box, id)
	x := h.unread.of(box)
	for _, i := range versions {
		if !x.summaryAt(i).has(summaryNotCounted) {
			counted, original, found = i, versions[0], true
		}
		x.addFlags(i, summaryObsolete)
		if again {
			x.addFlags(i, summaryNotCounted)
		}
	}
	return counted, original, found
}

// versions returns the indexes of a message and of its edits, oldest first. It returns nil if the
// mailbox does not have the message.
func (h histories) versions(box *mailbox, id uint64) []int {
	i := h.directory.countUpTo(box, id) - 1
	if i < 0 || h.directory.position(box, i)&^copyMask != id {
		return nil
	}
	indexes := []int{i}
	for _, edit := range h.edits[box.incarnation].editsOf(id) {
		indexes = append(indexes, h.directory.countUpTo(box, edit.pos)-1)
	}
	return indexes
}

// redactUnread records that the message at pos is deleted, if the mailbox still has it.
func (h histories) redactUnread(box *mailbox, pos uint64) {
	for _, i := range h.versions(box, pos&^copyMask) {
		h.unread.of(box).addFlags(i, summaryGone)
	}
}

// trimUnread updates the index before a mailbox and its editIndex remove their n oldest messages.
func (h histories) trimUnread(box *mailbox, n int) {
	x := h.unread[box.incarnation]
	if x == nil || n == 0 {
		return
	}
	if n >= x.summaries.Len() {
		delete(h.unread, box.incarnation)
		return
	}
	x.summaries.Drop(n)
	x.summaries.Shrink()
	x.mentions.Drop(x.mentionsAmongFirst(box, n))
	x.mentions.Shrink()
}

// mentionsAmongFirst returns how many mentions the n oldest messages of a mailbox have.
func (x *unreadIndex) mentionsAmongFirst(box *mailbox, n int) int {
	return sort.Search(x.mentions.Len(), func(k int) bool { return box.indexOf(x.mentions.At(k).version) >= n })
}

// unreadView is a range of the messages in a room or a DM history, as one user reads them. It is
// valid while the state is locked.
type unreadView struct {
	directory  *directory
	box        *mailbox
	index      *unreadIndex // nil if the mailbox has none
	reader     userID
	isDM       bool
	start, end int // indexes of the first message after the read marker, and behind the last one
}

// isOwn reports whether the reader wrote the i-th message, whose summary is s.
func (v *unreadView) isOwn(i int, s summary) bool {
	if v.isDM {
		return v.directory.position(v.box, i)&copyMask == copySent
	}
	return s.author() == v.reader
}

// count returns the number of unread texts, up to maxUnreadCount.
func (v *unreadView) count() (n int) {
	for i := v.start; i < v.end && n < maxUnreadCount; i++ {
		if s := v.index.summaryAt(i); !s.has(summaryNotCounted) && !v.isOwn(i, s) {
			n++
		}
	}
	return n
}

// firstMention returns the ID of the message that has been unread longest among those that mention
// the reader, or 0.
func (v *unreadView) firstMention() parley.MessageID {
	if v.index == nil {
		return 0
	}
	var id parley.MessageID
	end := v.end
	for _, m := range v.index.mentions.All()[v.index.mentionsAmongFirst(v.box, v.start):] {
		if m.user != v.reader && m.user != allUsers {
			continue
		}
		counted := v.box.indexOf(m.counted)
		if counted < v.start || counted >= end {
			continue
		}
		version := v.box.indexOf(m.version)
		if s := v.index.summaryAt(version); !s.has(summaryObsolete) && !v.isOwn(version, s) {
			id = parley.MessageID(v.directory.position(v.box, v.box.indexOf(m.original)) &^ copyMask)
			end = counted // a later edit can still add a mention to an earlier message
		}
	}
	return id
}

// lastText returns the position of the newest text, which may be read or deleted. It returns 0 if
// there is none.
func (v *unreadView) lastText() uint64 {
	for i := v.end - 1; i >= 0; i-- {
		if !v.index.summaryAt(i).has(summaryNotText) {
			return v.directory.position(v.box, i)
		}
	}
	return 0
}

// markCmd moves a user's read marker in a conversation forward. A room stores the marker with the
// member, and a history of direct messages stores it with the mailbox.
type markCmd struct{ parley.Mark }

func (c *markCmd) check(actor) (rep reply) {
	c.Conversation, rep = foldConversation(c.Conversation)
	if rep.refused() {
		return rep
	}
	return foldUserName(&c.User)
}

func (c *markCmd) apply(st *state, from origin) reply {
	box := st.mailboxOf(c.User, c.Conversation)
	upTo := min(uint64(c.UpTo), from.pos)
	if box != nil {
		st.lastUse.note(c.User, timeOf(st.now))
	}
	switch {
	case box == nil && isRoom(c.Conversation):
		return refusedNotAMember
	case box == nil: // the two users have no DM history, so there is nothing to mark
	case !isRoom(c.Conversation):
		if upTo > box.readMarker {
			box.readMarker = upTo
			st.active.change(st.directory, box)
		}
	default:
		r := st.rooms[c.Conversation]
		if m := r.members[c.User]; upTo > m.read {
			m.read = upTo
			st.storeMember(c.Conversation, r, c.User, m)
		}
	}
	return reply{}
}
