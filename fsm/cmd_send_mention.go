package fsm

import (
	"slices"
	"strings"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// The cluster decides whom a message calls, so all clients agree. It takes two steps, because names
// are folded before the log, and only the state knows the members.

const (
	maxCandidateBytes = 8 << 10 // bytes in the log
	maxMentionBytes   = 1 << 10 // bytes in a stored message
)

// mentionCandidates returns the value of parley.AttrMentions for the log. It has a word for each place in the
// text that may call somebody, with commas between the possible names.
func mentionCandidates(text string) string {
	var b strings.Builder
	for keys := range name.Mentions(text) {
		if b.WriteString(strings.Join(keys, ",") + " "); b.Len() > maxCandidateBytes {
			break
		}
	}
	return b.String()
}

// resolveMentions replaces the candidates in a message by the members that it calls.
func (st *state) resolveMentions(send *sendCmd, r *room) {
	places := send.attributes().Get(parley.AttrMentions)
	if places == "" {
		return
	}
	mayCallAll := !r.settings.ModeratorsMentionAll || st.senderMembership(r, send).role >= parley.RoomModerator
	var called []string
	size := 0
	for place := range strings.SplitSeq(places, " ") {
		for key := range strings.SplitSeq(place, ",") {
			if r.members[key].role >= parley.RoomMember {
				key = st.displayName(key, key)
			} else if key != parley.Everybody || !mayCallAll {
				continue
			}
			if size < maxMentionBytes && !slices.Contains(called, key) {
				called, size = append(called, key), size+len(key)+1
			}
			break
		}
	}
	send.setAttributes(map[string]string{parley.AttrMentions: strings.Join(called, " ")})
}
