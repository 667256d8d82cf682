package fsm

import (
	"slices"
	"strings"

	"github.com/parley-chat/parley"
)

// departure says how a user has ceased to be a member of a room. Clients that miss a member ask for it within
// seconds. So departures are not stored, and no command depends on them.
type departure struct {
	room, user parley.Incarnation
	name       string // of the user, folded
	removed    bool   // by somebody else
}

const (
	maxDepartures = 4096 // of all rooms
	maxRemoved    = 100  // in an answer
)

func (st *state) noteDeparture(room, user string, removed bool) {
	d := departure{st.directory.get(room).incarnation, st.directory.get(user).incarnation, strings.Clone(user), removed}
	st.departures = append(st.departures[max(0, len(st.departures)+1-maxDepartures):], d)
}

// removedFrom returns the folded names of users who were removed from a room, and have not come back.
func (st *state) removedFrom(room string) (users []string) {
	incarnation, seen := st.directory.get(room).incarnation, make(map[parley.Incarnation]bool)
	for _, d := range slices.Backward(st.departures) {
		if d.room != incarnation || len(seen) == maxRemoved || seen[d.user] {
			continue
		}
		seen[d.user] = true
		box := st.directory.get(d.name)
		if d.removed && box != nil && box.incarnation == d.user && st.mailboxOf(d.name, room) == nil {
			users = append(users, d.name)
		}
	}
	return users
}
