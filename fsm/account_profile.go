package fsm

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
)

// profiles holds each user's profile: key-value items in which clients keep settings and devices.
// Each item is a separate record in checkpoint.Records, so changing one does not rewrite the profile.
type profiles struct {
	of      map[string]profile // keyed by folded user name
	devices map[string]int     // number of devices of each user who has any
	failing map[string]bool    // the users who have a failing device
	space   uint64             // bytes that all profiles count against maxProfiles
}

type profile struct {
	items []profileItem // sorted by key
	space uint64        // bytes that the items count against maxProfile
}

type profileItem struct {
	key, value string
	device     *deviceState // nil unless the item registers a device
}

func profileKey(user, key string) string { return prefixProfile + user + "\x00" + key }

// space returns how many bytes the item counts against the profile quotas.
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

// find returns the index at which key is or would be inserted, and the space that its item uses.
// The space is 0 if there is no such item.
func (p profile) find(key string) (i int, space uint64) {
	i, found := slices.BinarySearchFunc(p.items, key, func(it profileItem, key string) int {
		return strings.Compare(it.key, key)
	})
	if !found {
		return i, 0
	}
	return i, p.items[i].space()
}

// item returns the profile item with a key. Its value is "" if there is none.
func (p profile) item(key string) profileItem {
	if i, space := p.find(key); space > 0 {
		return p.items[i]
	}
	return profileItem{key: key}
}

// get returns the value of a profile item, or "" if there is none.
func (p profile) get(key string) string { return p.item(key).value }

// set stores a profile item in memory, or deletes it if its value is empty. It retains the strings.
func (all *profiles) set(user string, it profileItem) {
	p := all.of[user]
	i, was := p.find(it.key)
	if was > 0 {
		p.items = slices.Delete(p.items, i, i+1)
	}
	if it.value != "" {
		p.items = slices.Insert(p.items, i, it)
	}
	if len(p.items) < cap(p.items)/2 { // release spare capacity, which no quota accounts for
		p.items = slices.Clone(p.items)
	}
	p.space += it.space() - was
	all.space += it.space() - was
	all.of[user] = p
	if len(p.items) == 0 {
		delete(all.of, user)
	}
	all.devices[user] = len(p.deviceItems())
	if all.devices[user] == 0 {
		delete(all.devices, user)
	}
	if slices.ContainsFunc(p.deviceItems(), profileItem.isFailing) {
		all.failing[user] = true
	} else {
		delete(all.failing, user)
	}
}

// putItem stores or deletes a profile item, in memory and for the next checkpoint.
func (st *state) putItem(user string, it profileItem) {
	if st.profiles.of[user].item(it.key) != it {
		st.tellProfileChanged(user)
		if it.isDevice() || strings.HasPrefix(it.key, parley.ItemMuted) {
			for _, room := range st.joined[user] {
				st.unsettleIfPaging(room)
			}
		}
	}
	was := st.notificationsOn()
	st.profiles.set(strings.Clone(user), it)
	if st.notificationsOn() != was {
		st.resetNotifications()
	}
	st.setRecord(profileKey(user, it.key), it.payload())
}

// payload encodes an item for the checkpoint: the state of a device, if it is one, and the value.
func (it profileItem) payload() string {
	if it.device == nil {
		return it.value
	}
	return encodeRecord(storedDevice{*it.device, it.value})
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

// profileRecord loads a profile item from a checkpoint, and reports whether it is well-formed.
func (c *contents) profileRecord(key, payload string) bool {
	user, item, _ := strings.Cut(key[1:], "\x00")
	it := profileItem{key: item, value: payload}
	if it.isDevice() {
		var d storedDevice
		if !decodeRecord(payload, &d) || !d.isValid() {
			return false
		}
		it.device, it.value = &d.deviceState, d.Value
	}
	c.profiles.set(user, it)
	return c.directory.get(user) != nil && item != "" && it.value != ""
}

func (f *FSM) getProfile(q parley.GetProfile) parley.Result {
	user, _, rep := foldName(q.User, parley.CodeNoSuchUser)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	account, err := f.Account(user)
	if err != nil {
		return parley.Refusal(err)
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.get(user)
	if box == nil {
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	p := &parley.Profile{Items: make(map[string]string), PushKey: f.st.publicPushKey(), Administrator: f.st.administrators[user]}
	p.SSOLinked, p.NoPassword = account.SSOLinked, account.Verifier == parley.NoPassword
	for _, it := range f.st.profiles.of[user].items {
		p.Items[it.key] = it.value
		if it.isDevice() {
			p.Devices = append(p.Devices, f.st.deviceStatus(it))
		}
	}
	return parley.Result{Profile: p, Incarnation: box.incarnation}
}

// publicPushKey returns the public Web Push key with which browsers subscribe, or "" if the policy
// allows no notifications.
func (st *state) publicPushKey() string {
	if st.policy.PushHosts == "" {
		return ""
	}
	public, _, _ := strings.Cut(st.pushKey, " ")
	return public
}

// setProfileCmd stores or deletes one item of a user's profile.
type setProfileCmd struct {
	parley.SetProfile
	// DeviceHost is the host of the push endpoint, if the item is a device. The leader parses the
	// URL, because parsers differ between versions of Go.
	DeviceHost      string
	DeviceTLS       bool `cbor:",omitzero"` // the endpoint is an https URL
	DeviceIsBrowser bool `cbor:",omitzero"`
}

func (c *setProfileCmd) item() profileItem { return profileItem{key: c.Item, value: c.Value} }

func (c *setProfileCmd) check(actor) reply {
	switch {
	case c.Item == "" || len(c.Item) > maxItemKey || !utf8.ValidString(c.Item):
		return refusedBadProfileKey
	case len(c.Value) > maxProfile:
		return refusedProfileFull
	case !utf8.ValidString(c.Value):
		return refusedInvalidUTF8
	case c.Value == "": // an empty value deletes the item, and needs no validation
	case c.item().isDevice():
		device, ok := parley.ParseDevice(c.Value)
		if !ok {
			return refusedBadDevice
		}
		c.DeviceHost, c.DeviceTLS, c.DeviceIsBrowser = device.Host(), device.UsesTLS(), device.IsBrowser()
	case c.Item == parley.ItemQuiet:
		if _, ok := parley.ParseQuietHours(c.Value); !ok {
			return refusedBadQuietHours
		}
	}
	return foldUserName(&c.User)
}

func (c *setProfileCmd) apply(st *state, from origin) reply {
	if rep := c.admitDevice(st, from.as); rep.refused() {
		return rep
	}
	p := st.profiles.of[c.User]
	_, oldSpace := p.find(c.Item)
	growth := max(c.item().space(), oldSpace) - oldSpace
	switch quota := from.as.profileQuota(p.space + growth); {
	case st.directory.get(c.User) == nil:
		return reply{code: parley.CodeNoSuchUser}
	case growth == 0: // a profile may shrink even while a quota is exceeded
	case st.limits.DiskFull:
		return refusedDiskFull
	case p.space+growth > maxProfile:
		return refusedProfileFull
	case st.profiles.space+growth > quota:
		return refusedAllProfilesFull.withValue(quota)
	}
	switch old := p.item(c.Item); {
	case c.item().isDevice() && c.Value != "":
		if old.value != c.Value {
			st.announceNewDevice(c.User, c.Item, c.DeviceHost)
		}
		st.putDevice(c.User, c.item(), c.deviceState(st, from))
	case old.device != nil:
		st.removeDevice(c.User, old, "somebody who is logged in as that user has removed it")
	default:
		st.putItem(c.User, c.item())
	}
	return reply{}
}

// deviceState returns the state of the device that the command stores. A device that is stored again
// unchanged keeps its state: that does not show that it works.
func (c *setProfileCmd) deviceState(st *state, from origin) deviceState {
	d := deviceState{Host: c.DeviceHost, Browser: c.DeviceIsBrowser, Added: from.pos, Created: st.now}
	if old := st.profiles.of[c.User].item(c.Item); old.value == c.Value {
		d = *old.device
	}
	d.Unprotected = st.login(c.User) == nil
	d.Token = 0
	if from.as.byToken {
		d.Token = parley.TokenID(from.as.credential)
	}
	return d
}

// admitDevice refuses a device whose host the policy does not allow, or one too many for the user.
// Other items pass.
func (c *setProfileCmd) admitDevice(st *state, as actor) reply {
	switch {
	case !c.item().isDevice() || c.Value == "":
	case st.policy.PushHosts.Service(c.DeviceHost) == "":
		return refusedPushHostNotAllowed
	case !c.DeviceTLS && !st.policy.PushHosts.Trusts(c.DeviceHost):
		return refusedDeviceNeedsTLS
	case st.profiles.devices[c.User] >= maxDevices && st.profiles.of[c.User].get(c.Item) == "":
		return refusedTooManyDevices.withValue(maxDevices)
	default:
		return st.admitAnnouncements(c.User, as)
	}
	return reply{}
}

// admitAnnouncements refuses a device while the profiles and the pending announcements together exceed the user's
// quota. That bounds the announcements, although no removal is ever refused. Those who cause many are refused first.
func (st *state) admitAnnouncements(user string, as actor) reply {
	quota := as.profileQuota(st.profiles.of[user].space + st.announcements.spaceOf(user))
	if st.announcements.space > 0 && st.profiles.space+st.announcements.space > quota {
		return refusedTooManyAnnouncements.withValue(quota)
	}
	return reply{}
}
