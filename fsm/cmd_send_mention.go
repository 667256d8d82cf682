package fsm

import (
	"slices"
	"strings"

	"github.com/parley-chat/parley"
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

// mentionCandidates returns the names that a text may mention, as the log stores them in
// parley.AttrMentions. Spaces separate the mentions, and commas the possible readings of one
// mention, longest first. For example, "@ann." gives "ann.,ann".
func mentionCandidates(text string) string {
	var b strings.Builder
	for mention := range name.Mentions(text) {
		b.WriteString(strings.Join(mention.Keys, ",") + " ")
		if b.Len() > maxCandidateBytes {
			break
		}
	}
	return b.String()
}

// resolveMentions replaces the candidate names in a message's parley.AttrMentions by the display
// names of the room's members that it mentions, and sets send.mentioned. "@all" counts only if the
// sender may use it.
func (st *state) resolveMentions(send *sendCmd, r *room) {
	candidates := send.attributes().Get(parley.AttrMentions)
	if candidates == "" {
		return
	}
	mayMentionAll := !r.settings.ModeratorsMentionAll || st.senderMembership(r, send).role >= parley.RoomModerator
	var mentioned []string
	size := 0
	for readings := range strings.SplitSeq(candidates, " ") {
		who, id := st.resolveMention(r, readings, mayMentionAll)
		if id != noUser && size < maxMentionBytes && !slices.Contains(send.mentioned, id) {
			mentioned = append(mentioned, who)
			send.mentioned = append(send.mentioned, id)
			size += len(who) + 1
		}
	}
	send.setAttributes(map[string]string{parley.AttrMentions: strings.Join(mentioned, " ")})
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
