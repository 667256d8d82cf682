package fsm

import (
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// AccessList says who can log in, and which devices are notified. A restore compares two of them to
// tell the operator what it undoes; see ADR 141.
type AccessList struct {
	Index   uint64         // of the newest log entry in the state
	Time    time.Time      // of that entry
	Users   []string       // the display names of the enabled users, sorted without regard to case
	Devices []ListedDevice // sorted by user

	incarnations map[string]parley.Incarnation // of Users
}

// ListedDevice is a device in an [AccessList].
type ListedDevice struct {
	User string // the display name of its owner
	parley.DeviceStatus
	endpoint string // secret, and only compared
}

// AccessList lists all enabled users and all devices. No entry may be applied meanwhile.
func (f *FSM) AccessList() (AccessList, error) {
	list := AccessList{Index: f.Applied(), Time: f.Now(), incarnations: make(map[string]parley.Incarnation)}
	for q := (parley.Users{}); ; {
		page := f.listUsers(q)
		if err := page.Err(); err != nil {
			return AccessList{}, err
		}
		list.Users = append(list.Users, page.Names...)
		if !page.More || len(page.Names) == 0 {
			break
		}
		q.After = page.Names[len(page.Names)-1]
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	list.Users = slices.DeleteFunc(list.Users, func(user string) bool { return st.disabled[name.Key(user)] })
	for _, user := range list.Users {
		if box := st.directory.get(name.Key(user)); box != nil {
			list.incarnations[user] = box.incarnation
		}
	}
	for _, user := range slices.Sorted(maps.Keys(st.profiles.devices)) {
		for _, it := range st.profiles.of[user].deviceItems() {
			device, _ := parley.ParseDevice(it.value) // it was valid when it was stored
			list.Devices = append(list.Devices, ListedDevice{st.displayName(user, user), st.deviceStatus(it), device.Endpoint})
		}
	}
	return list, nil
}

// UsersNotIn returns the enabled users of l who are disabled or missing in other. A later user of the same name is
// somebody else.
func (l AccessList) UsersNotIn(other AccessList) []string {
	return slices.DeleteFunc(slices.Clone(l.Users), func(user string) bool { return l.incarnations[user] == other.incarnations[user] })
}

// DevicesNotIn returns the devices of l that their owners do not have in other.
func (l AccessList) DevicesNotIn(other AccessList) []ListedDevice {
	key := func(d ListedDevice) string { return name.Key(d.User) + " " + d.endpoint }
	inOther := make(map[string]bool)
	for _, d := range other.Devices {
		inOther[key(d)] = true
	}
	return slices.DeleteFunc(slices.Clone(l.Devices), func(d ListedDevice) bool { return inOther[key(d)] })
}
