package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// Announcement is a pending notification that tells one device of a change to its owner's account. Unlike the
// notification of a message, it has its own text and its own copy of the device. So somebody who has stolen
// the account cannot stop it by reading, muting or removing anything. See ADR 139.
type Announcement struct {
	AnnouncementID
	Device Item             // as it was stored in the profile
	Tag    parley.MessageID // no other notification has it, so none replaces this one on the screen
	Text   string           // describes the latest change
	Count  uint64           // how many changes of this kind the device has not heard of; at least 1
}

// AnnouncementID identifies an Announcement. A device has at most one of each kind.
type AnnouncementID struct {
	User  string // case-folded; the user may have been deleted since
	Added uint64 // the position of the command that added the device
	Kind  AnnouncementKind
}

// AnnouncementKind says what has changed. A device gets its announcements in the order of their kinds.
type AnnouncementKind uint8

// The kinds of announcement. Checkpoints store the numbers.
const (
	AnnounceReset       AnnouncementKind = 0 // somebody has presented a reset link, and the reset waits for this
	AnnounceSSOIdentity AnnouncementKind = 1 // the user was linked to an SSO identity
	AnnounceNewDevice   AnnouncementKind = 2 // another device was added
	AnnounceRemoval     AnnouncementKind = 3 // this device was removed
)

// maxRemovedDevices is how many removed devices of one user can wait for their last notification.
const maxRemovedDevices = 2 * maxDevices

// announcements holds the pending announcements. Each is also a record in checkpoint.Records.
type announcements struct {
	of    map[string]map[AnnouncementID]Announcement // by user
	space uint64                                     // bytes that they count against maxProfiles when a device is added
}

func newAnnouncements() announcements {
	return announcements{of: make(map[string]map[AnnouncementID]Announcement)}
}

// space returns the bytes that an announcement counts for, which is 0 for the zero value.
func (a Announcement) space() uint64 {
	return uint64(len(a.User) + len(a.Device.Key) + len(a.Device.Value) + len(a.Text))
}

func (id AnnouncementID) key() string {
	return fmt.Sprintf("%s%s\x00%x.%d", prefixAnnouncement, id.User, id.Added, id.Kind)
}

func (all *announcements) set(a Announcement) {
	if all.of[a.User] == nil {
		all.of[a.User] = make(map[AnnouncementID]Announcement)
	}
	all.space += a.space() - all.of[a.User][a.AnnouncementID].space()
	all.of[a.User][a.AnnouncementID] = a
}

func (all *announcements) spaceOf(user string) (space uint64) {
	for _, a := range all.of[user] {
		space += a.space()
	}
	return space
}

// devicesAwaiting returns AnnouncementID.Added of a user's announcements of one kind, in no particular order.
func (all *announcements) devicesAwaiting(user string, kind AnnouncementKind) (added []uint64) {
	for id := range all.of[user] {
		if id.Kind == kind {
			added = append(added, id.Added)
		}
	}
	return added
}

// announcementRecord loads an announcement from a checkpoint, and reports whether it is well-formed.
func (c *contents) announcementRecord(key, payload string) bool {
	var a Announcement
	if !decodeRecord(payload, &a) {
		return false
	}
	c.announcements.set(a)
	return key == a.key() && a.Count > 0
}

func (st *state) putAnnouncement(a Announcement) {
	st.announcements.set(a)
	st.setRecord(a.key(), encodeRecord(a))
}

func (st *state) dropAnnouncement(id AnnouncementID) {
	st.announcements.space -= st.announcements.of[id.User][id].space()
	delete(st.announcements.of[id.User], id)
	if len(st.announcements.of[id.User]) == 0 {
		delete(st.announcements.of, id.User)
	}
	st.setRecord(id.key(), "")
}

// announce tells all present devices of a user of a change. The text must have nothing that a client
// chooses freely, such as the label of a device: a thief would use it to explain the change away.
func (st *state) announce(user string, kind AnnouncementKind, text string) {
	for _, it := range st.profiles.of[user].deviceItems() {
		st.announceTo(user, it, kind, text)
	}
}

func (st *state) announceTo(user string, it profileItem, kind AnnouncementKind, text string) {
	if st.policy.PushHosts.Service(it.device.Host) == "" {
		return
	}
	id := AnnouncementID{User: strings.Clone(user), Added: it.device.Added, Kind: kind}
	st.putAnnouncement(Announcement{
		AnnouncementID: id,
		Device:         Item{it.key, it.value},
		Tag:            parley.MessageID(position(st.index+1, entryPositions-1) + uint64(kind)),
		Text:           text,
		Count:          st.announcements.of[user][id].Count + 1,
	})
}

// announceRemoval queues the last notification of a device. If too many of them wait, the youngest device
// goes without. So adding and removing devices cannot displace those that were there before.
func (st *state) announceRemoval(user string, it profileItem, text string) {
	st.announceTo(user, it, AnnounceRemoval, text)
	removed := st.announcements.devicesAwaiting(user, AnnounceRemoval)
	if len(removed) <= maxRemovedDevices {
		return
	}
	youngest := slices.Max(removed)
	for id := range st.announcements.of[user] {
		if id.Added == youngest {
			st.dropAnnouncement(id)
		}
	}
}

// Announced says that the leader has delivered an announcement, or has given up.
type Announced struct {
	AnnouncementID
	Count uint64 // as in the Announcement; changes that came later stay pending
}

// Done returns the report that ends the announcement.
func (a Announcement) Done() Announced { return Announced{a.AnnouncementID, a.Count} }

func (done Announced) apply(st *state) {
	switch a, ok := st.announcements.of[done.User][done.AnnouncementID]; {
	case a.Count > done.Count:
		a.Count -= done.Count
		st.putAnnouncement(a)
	case ok:
		st.dropAnnouncement(a.AnnouncementID)
	}
}

// Announcements returns the pending announcements, sorted by the age of the device, oldest first, and then by kind.
func (f *FSM) Announcements() (all []Announcement) {
	f.mu.RLock()
	for _, ofUser := range f.st.announcements.of {
		all = slices.AppendSeq(all, maps.Values(ofUser))
	}
	f.mu.RUnlock()
	slices.SortFunc(all, func(a, b Announcement) int {
		return cmp.Or(cmp.Compare(a.Added, b.Added), cmp.Compare(a.Kind, b.Kind))
	})
	return all
}

// Announcement returns the announcement with an ID, if it is still pending.
func (f *FSM) Announcement(id AnnouncementID) (Announcement, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	a, ok := f.st.announcements.of[id.User][id]
	return a, ok
}
