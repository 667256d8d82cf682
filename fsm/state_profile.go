package fsm

import (
	"slices"
	"strings"

	"github.com/parley-chat/parley"
)

// profiles has the items that clients keep for each user. bucketRecords has a record for each item,
// so a small command never writes a large profile again.
type profiles struct {
	of      map[string]profile // by folded name
	devices map[string]int     // how many each user has; users without one are left out
	space   uint64
}

type profile struct {
	items []profileItem // sorted by key
	space uint64
}

type profileItem struct{ key, value string }

func profileKey(user, key string) string { return "p" + user + "\x00" + key }

func (it profileItem) space() uint64 {
	if it.value == "" {
		return 0
	}
	size := costItem + uint64(len(it.key)+len(it.value))
	if it.isDevice() {
		size += costDevice
	}
	return size
}

// find returns the place of a key, and the space that its item uses. That is 0 if there is no such item.
func (p profile) find(key string) (i int, space uint64) {
	i, found := slices.BinarySearchFunc(p.items, key, func(it profileItem, key string) int { return strings.Compare(it.key, key) })
	if !found {
		return i, 0
	}
	return i, p.items[i].space()
}

// get returns the value of an item, or "".
func (p profile) get(key string) string {
	if i, space := p.find(key); space > 0 {
		return p.items[i].value
	}
	return ""
}

// set stores an item, or deletes it if it has no value. The strings are kept.
func (all *profiles) set(user string, it profileItem) {
	p := all.of[user]
	i, was := p.find(it.key)
	if was > 0 {
		p.items = slices.Delete(p.items, i, i+1)
	}
	if it.value != "" {
		p.items = slices.Insert(p.items, i, it)
	}
	if len(p.items) < cap(p.items)/2 { // deleted items count no longer, so they must free their memory
		p.items = slices.Clone(p.items)
	}
	p.space += it.space() - was
	all.space += it.space() - was
	if all.of[user] = p; len(p.items) == 0 {
		delete(all.of, user)
	}
	if all.devices[user] = len(p.devices()); all.devices[user] == 0 {
		delete(all.devices, user)
	}
}

func (st *state) putItem(user string, it profileItem) {
	was := st.notificationsOn()
	if st.profiles.set(strings.Clone(user), it); st.notificationsOn() != was {
		st.resetNotifications()
	}
	st.setRecord(profileKey(user, it.key), it.value)
}

func (st *state) dropItem(user, key string) {
	if st.profiles.of[user].get(key) != "" {
		st.putItem(user, profileItem{key: key})
	}
}

// dropProfile deletes the profile of a deleted user.
func (st *state) dropProfile(user string) {
	for _, it := range slices.Backward(st.profiles.of[user].items) {
		st.dropItem(user, it.key)
	}
}

// profileRecord adds a record of a checkpoint to the contents.
func (c *contents) profileRecord(key, payload string) bool {
	user, item, _ := strings.Cut(key[1:], "\x00")
	c.profiles.set(user, profileItem{item, payload})
	return c.directory.get(user) != nil && item != "" && payload != ""
}

func (f *FSM) getProfile(q parley.GetProfile) parley.Result {
	user, _, rep := foldName(q.User, parley.CodeNoSuchUser)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.get(user)
	if box == nil {
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	p := &parley.Profile{Items: make(map[string]string), PushKey: f.st.publicPushKey()}
	for _, it := range f.st.profiles.of[user].items {
		p.Items[it.key] = it.value
	}
	for _, room := range f.st.joined[user] {
		if m := f.st.rooms[room].members[user]; m.role >= parley.RoomMember {
			p.Rooms += m.since * (m.since | 1) // with a plain sum, one new room could make up for two old ones
		}
	}
	return parley.Result{Profile: p, Incarnation: box.incarnation}
}

// Devices are items of profiles. See ADR 100.

func (it profileItem) isDevice() bool { return strings.HasPrefix(it.key, parley.ItemDevice) }

func (p profile) devices() (all []Item) {
	for i, _ := p.find(parley.ItemDevice); i < len(p.items) && p.items[i].isDevice(); i++ {
		all = append(all, Item{p.items[i].key, p.items[i].value})
	}
	return all
}

// dropDevices removes all devices of a user, because somebody else may have added them.
func (st *state) dropDevices(user string) {
	for _, d := range st.profiles.of[user].devices() {
		st.dropItem(user, d.Key)
	}
}

// publicPushKey returns the key with which browsers subscribe, or "" if the cluster sends no alerts.
func (st *state) publicPushKey() string {
	if st.policy.PushHosts == "" {
		return ""
	}
	public, _, _ := strings.Cut(st.pushKey, " ")
	return public
}
