package fsm

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// hiddenFrom reports whether the room's existence must be concealed from a user, given by folded
// name. all is set for callers who may see every room.
func (r *room) hiddenFrom(user string, all bool) bool {
	return r.settings.Hidden && !all && r.members[user].role < parley.RoomInvited
}

// pageSummaries is the maximum number of room summaries in a result, so that it fits into a frame.
const pageSummaries = 100

func (f *FSM) listRooms(q parley.Rooms) parley.Result {
	if q.Summaries && (q.Limit <= 0 || q.Limit > pageSummaries) {
		q.Limit = pageSummaries
	}
	// If all rooms on a page are hidden, fetch the next page without a limit on the count. Otherwise
	// a small limit could cost one scan for each hidden room.
	for limit := q.Limit; ; limit = 0 {
		r := f.list(parley.Users{Pattern: q.Pattern, After: q.After, Limit: limit}, name.Room, true)
		if len(r.Names) > 0 {
			q.After = r.Names[len(r.Names)-1]
		}
		r.Names = f.visible(q, r.Names)
		if q.Limit > 0 && len(r.Names) > q.Limit {
			r.Names, r.More = r.Names[:q.Limit], true
		}
		if len(r.Names) > 0 || !r.More {
			if q.Summaries {
				r.Rooms = f.summaries(q, r.Names)
			}
			return r
		}
	}
}

// summaries returns the summaries of the named rooms. It skips rooms that were deleted or hidden
// from the user since they were listed.
func (f *FSM) summaries(q parley.Rooms, names []string) (all []parley.RoomSummary) {
	by := name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, room := range names {
		if r := f.st.rooms[name.Key(room)]; r != nil && !r.hiddenFrom(by, q.All) {
			all = append(all, parley.RoomSummary{Name: room, Settings: r.settings, Members: uint32(r.size())})
		}
	}
	return all
}

// visible filters out the names of rooms that are hidden from the requesting user.
func (f *FSM) visible(q parley.Rooms, names []string) []string {
	by := name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	return slices.DeleteFunc(names, func(room string) bool {
		r := f.st.rooms[name.Key(room)]
		return r != nil && r.hiddenFrom(by, q.All)
	})
}

// maxListedMembers limits the members that ShowRoom returns. For a larger room, the result has the
// requesting user and those in ShowRoom.Also, and then the members with the highest roles.
const maxListedMembers = 1000

func (f *FSM) showRoom(q parley.ShowRoom) parley.Result {
	key, by := name.Key(q.Name), name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	r := f.st.rooms[key]
	if r == nil || r.hiddenFrom(by, q.All) {
		refusal := parley.Result{Code: parley.CodeNoSuchUser}
		if r != nil && slices.Contains(f.st.removedFrom(key), f.st.displayName(by, by)) {
			refusal.Reason, refusal.Detail = parley.ReasonRemovedFromRoom, "you were removed from this room"
		}
		return refusal
	}
	box := f.st.directory.get(key)
	_, displayName := f.st.directory.names(box)
	out := &parley.Room{Name: displayName, Created: time.Unix(r.created, 0).UTC(), Settings: r.settings}
	out.Messages, out.Bytes = f.st.sizeWithoutEdits(box, int(box.count()))
	result := parley.Result{Room: out, LastEvent: f.st.lastEvent(key)}
	if result.LastEvent == q.Known {
		return result
	}
	out.Members = make([]parley.RoomMembership, 0, len(r.members))
	inside := q.All || r.members[by].role >= parley.RoomMember // outsiders do not see who is invited or banned
	for user, m := range r.members {
		visible := inside || m.role >= parley.RoomMember || user == by
		if visible && (q.Only == parley.RoomNobody || m.role == q.Only) {
			out.Members = append(out.Members, parley.RoomMembership{User: user, Role: m.role})
		}
	}
	for _, user := range f.st.removedFrom(key) {
		if inside || name.Key(user) == by {
			out.Removed = append(out.Removed, user)
		}
	}
	f.mu.RUnlock() // do not block commands while up to 100,000 names are sorted
	byName := func(a, b parley.RoomMembership) int { return strings.Compare(a.User, b.User) }
	if most := maxListedMembers + len(q.Also); len(out.Members) > most {
		named := map[string]bool{by: true}
		for _, user := range q.Also {
			named[name.Key(user)] = true
		}
		rank := func(m parley.RoomMembership) int {
			if named[m.User] {
				return -1
			}
			return int(parley.RoomOwner - m.Role)
		}
		slices.SortFunc(out.Members, func(a, b parley.RoomMembership) int {
			return cmp.Or(rank(a)-rank(b), byName(a, b))
		})
		out.Members = out.Members[:most]
	}
	slices.SortFunc(out.Members, byName)
	f.mu.RLock()
	for i, m := range out.Members {
		if u := f.st.directory.get(m.User); u != nil {
			_, out.Members[i].User = f.st.directory.names(u)
		}
	}
	return result
}

// RoomsOf returns the folded names of the rooms that a user is a member of, and the log index as of
// which that list is valid.
func (f *FSM) RoomsOf(user string) (rooms []string, index uint64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, name := range f.st.joined[user] {
		if f.st.rooms[name].members[user].role >= parley.RoomMember {
			rooms = append(rooms, name)
		}
	}
	return rooms, f.st.index
}
