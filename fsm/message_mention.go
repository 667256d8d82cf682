package fsm

import (
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// The cluster decides whom a message mentions, so that all clients agree. This takes two steps.
// Before the message is logged, the leader extracts and case-folds the candidate names. When it is
// applied, each node keeps those that are members of the room, which only the state knows.

// Size limits for a message's mentions. The mention that crosses a limit is the last one kept.
const (
	maxCandidateBytes = 8 << 10 // for the candidate names in a log entry
	maxMentionBytes   = 1 << 10 // for the resolved names in a stored message
)

// explicitMark begins a candidate that was written as "@ann". No key has this character.
const explicitMark = "@"

// mentionCandidates returns the names that a text may mention, as the log stores them in
// parley.AttrMentions. Spaces separate the mentions, and commas the possible readings of one
// mention, longest first. For example, "bob: ask @ann." gives "@ann.,ann bob ".
func mentionCandidates(text string) string {
	var b strings.Builder
	for mention := range name.Mentions(text) {
		if mention.Explicit {
			b.WriteString(explicitMark)
		}
		b.WriteString(strings.Join(mention.Keys, ",") + " ")
		if b.Len() > maxCandidateBytes {
			break
		}
	}
	return b.String()
}

// resolveMentions replaces the candidate names in a message's parley.AttrMentions by the display
// names of the room's members that it mentions, and sets send.mentioned.
func (st *state) resolveMentions(send *sendCmd, r *room) {
	if send.attrLen == 0 {
		return
	}
	send.candidates = send.attributes().Get(parley.AttrMentions)
	st.setMentions(send, r, send.attributes())
}

// resolveEditMentions resolves the mentions of an edit again, now that its message is known to be at
// pos in box. It lists those that the message did not have so far in parley.AttrAddedMentions.
func (st *state) resolveEditMentions(edit *sendCmd, box *mailbox, pos uint64) {
	r := st.rooms[edit.to]
	if r == nil {
		return
	}
	message := st.publicMessage(pos)
	st.setMentions(edit, r, message.Attributes)
	if len(edit.mentioned) == 0 || edit.attributes().Get(parley.AttrAgain) != "" {
		return
	}
	if newest := st.editIndexes[box.incarnation].newest(pos); newest != pos {
		message = withEdit(message, st.publicMessage(newest))
	}
	mentioned := strings.Fields(edit.attributes().Get(parley.AttrMentions))
	added := slices.DeleteFunc(mentioned, message.Attributes.Mentions)
	edit.setAttributes(map[string]string{parley.AttrAddedMentions: strings.Join(added, " ")})
}

// setMentions sets parley.AttrMentions and send.mentioned from send.candidates. original has the
// attributes of the message itself, which an edit lacks. "@all" counts only if the sender may use it.
//
// A reply also mentions the author of the message that it refers to. But mentions narrow down whom an
// urgent message notifies, so there only "@ann" counts: "monitor: db-1 is down" is for everybody.
func (st *state) setMentions(send *sendCmd, r *room, original parley.Attributes) {
	urgent := original.Urgent()
	candidates := send.candidates
	if original.IsText() && !urgent {
		candidates += st.repliedAuthor(send, r, original.Get(parley.AttrRe))
	}
	if candidates == "" && len(send.mentioned) == 0 {
		return
	}
	send.mentioned = nil
	mayMentionAll := !r.settings.ModeratorsMentionAll || st.senderMembership(r, send).role >= parley.RoomModerator
	var mentioned []string
	size := 0
	for candidate := range strings.FieldsSeq(candidates) {
		readings, explicit := strings.CutPrefix(candidate, explicitMark)
		if urgent && !explicit {
			continue
		}
		who, id := st.resolveMention(r, readings, mayMentionAll)
		if id != noUser && size < maxMentionBytes && !slices.Contains(send.mentioned, id) {
			mentioned = append(mentioned, who)
			send.mentioned = append(send.mentioned, id)
			size += len(who) + 1
		}
	}
	send.setAttributes(map[string]string{parley.AttrMentions: strings.Join(mentioned, " ")})
}

// repliedAuthor returns the key of the member who wrote the text with the ID re in a room. It returns
// "" if the room has no such text, or if it is from a bot, a former member or the sender of the reply.
func (st *state) repliedAuthor(reply *sendCmd, r *room, re string) string {
	if re == "" {
		return ""
	}
	id, _ := parley.ParseMessageID(re)
	box := st.directory.get(reply.to)
	i := st.directory.countUpTo(box, uint64(id)) - 1
	if i < 0 || st.directory.position(box, i) != uint64(id) {
		return ""
	}
	m := st.publicMessage(uint64(id))
	fromBot := isRoom(m.From) || m.Attributes.Kind() == parley.KindNotice || m.Attributes.Get(parley.AttrName) != ""
	if fromBot || !m.Attributes.IsText() || m.From == reply.senderName() {
		return ""
	}
	key := st.memberKey(r, m.From)
	if key == "" || uint64(st.directory.get(key).incarnation) > uint64(id) { // or a later user of that name
		return ""
	}
	return key
}

// memberKey returns the key of the room's member with a display name, or "". Its result is the same on
// all nodes: Unicode never changes how a character folds, and a name with characters that are newer
// than this binary is found by a search.
func (st *state) memberKey(r *room, displayName string) string {
	isIt := func(key string) bool {
		return r.members[key].role >= parley.RoomMember && st.displayName(key, key) == displayName
	}
	if n, err := name.User(displayName); err == nil {
		if isIt(n.Key) {
			return n.Key
		}
		return ""
	}
	for key := range r.members {
		if isIt(key) {
			return key
		}
	}
	return ""
}

// resolveMention chooses the first of a mention's comma-separated readings that names a member of
// the room, or everybody. It returns that member's display name and ID, or parley.Everybody and
// allUsers. The ID is noUser if no reading fits.
func (st *state) resolveMention(r *room, readings string, mayMentionAll bool) (who string, id userID) {
	for key := range strings.SplitSeq(readings, ",") {
		switch {
		case r.members[key].role >= parley.RoomMember:
			return st.displayName(key, key), st.directory.userID(key)
		case key == parley.Everybody && mayMentionAll:
			return key, allUsers
		}
	}
	return "", noUser
}
