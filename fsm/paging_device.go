package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// deviceState is what the cluster knows about a device, beside the profile item that describes it.
// A stored deviceState never changes; see [state.putDevice].
type deviceState struct {
	Host    string         // of its endpoint, as the leader has parsed it
	Added   uint64         // position of the command that added it; tells it from an earlier device with its ID
	Created int64          // time of that command, in Unix nanoseconds
	Token   parley.TokenID // the token that added it, or 0
	Browser bool           // it is a subscription for Web Push
	// Unprotected is true if its owner has no password. That never changes: the first one removes all devices.
	Unprotected bool

	FailingSince int64  // in Unix nanoseconds; 0 unless it is failing
	Problem      string // why the last attempt failed, such as "404 Not Found"
	RestsUntil   int64  // in Unix nanoseconds; when the rest after a refusal should end; 0 if it has none
}

const (
	maxDeviceHost    = 256 // bytes of a host with its port
	maxDeviceProblem = 200 // bytes
)

// storedDevice is the record of a profile item that registers a device.
type storedDevice struct {
	deviceState
	Value string // of the item
}

func (d *storedDevice) isValid() bool {
	return len(d.Host) <= maxDeviceHost && len(d.Problem) <= maxDeviceProblem && len(d.Value) <= maxProfile
}

// isDevice reports whether the item registers a device for notifications. See ADR 100.
func (it profileItem) isDevice() bool { return strings.HasPrefix(it.key, parley.ItemDevice) }

// deviceID returns the ID of the device that the item registers.
func (it profileItem) deviceID() string { return strings.TrimPrefix(it.key, parley.ItemDevice) }

// isFailing reports whether the device that the item registers is known to fail.
func (it profileItem) isFailing() bool { return it.device.FailingSince != 0 }

// deviceItems returns the items that register devices. The slice is valid until the profile changes.
func (p profile) deviceItems() []profileItem {
	first, _ := p.find(parley.ItemDevice)
	end := first
	for end < len(p.items) && p.items[end].isDevice() {
		end++
	}
	return p.items[first:end]
}

func (p profile) devices() (all []Item) {
	for _, it := range p.deviceItems() {
		all = append(all, Item{it.key, it.value})
	}
	return all
}

// putDevice replaces the state of one of a user's devices.
func (st *state) putDevice(user string, it profileItem, d deviceState) {
	it.device = &d
	st.putItem(user, it)
}

// hasWorkingDevice reports whether a user has a device that is not known to fail, and that the
// policy allows.
func (st *state) hasWorkingDevice(user string) bool {
	return slices.ContainsFunc(st.profiles.of[user].deviceItems(), func(it profileItem) bool {
		return !it.isFailing() && st.allowsDevice(it.device)
	})
}

// allowsDevice reports whether the policy lets the cluster notify a device.
func (st *state) allowsDevice(d *deviceState) bool {
	lockedOut := d.Unprotected && st.policy.Auth == parley.AuthRequired
	return !lockedOut && st.policy.PushHosts.Service(d.Host) != ""
}

// devicesFailingSince returns since when all devices of a user have been failing. It returns the
// zero time if the user has no device, or one that is not failing.
func (st *state) devicesFailingSince(user string) time.Time {
	var since int64
	for _, it := range st.profiles.of[user].deviceItems() {
		if !it.isFailing() {
			return time.Time{}
		}
		since = max(since, it.device.FailingSince)
	}
	return timeOf(since)
}

// removeDevice removes a device, which gets a last notification. why completes "because".
func (st *state) removeDevice(user string, it profileItem, why string) {
	st.announceRemoval(user, it, fmt.Sprintf("It gets no more notifications or pages for %s, because %s.", st.displayName(user, user), why))
	st.dropItem(user, it.key)
}

// removeDevices calls removeDevice for the devices of a user that match.
func (st *state) removeDevices(user, why string, match func(*deviceState) bool) {
	for _, it := range slices.Clone(st.profiles.of[user].deviceItems()) {
		if match(it.device) {
			st.removeDevice(user, it, why)
		}
	}
}

func anyDevice(*deviceState) bool { return true }

// dropDevicesOf removes the devices that a user has added with a token.
func (st *state) dropDevicesOf(user string, t token) {
	st.removeDevices(user, "the login that added it has ended", func(d *deviceState) bool { return d.Token == t.hash.ID() })
}

// announceNewDevice tells a user's devices that one at host is about to be stored under key.
func (st *state) announceNewDevice(user, key, host string) {
	const advice = "If that was not you, tell an administrator."
	name := st.displayName(user, user)
	service := st.policy.PushHosts.Service(host) // below a wildcard, the host is a text of the client's choice
	for _, it := range st.profiles.of[user].deviceItems() {
		if it.key == key {
			st.announceRemoval(user, it, fmt.Sprintf("A device at %s gets the notifications for %s in its place. %s", service, name, advice))
		} else {
			st.announceTo(user, it, AnnounceNewDevice, fmt.Sprintf("A device at %s now gets the notifications for %s. %s", service, name, advice))
		}
	}
}

// DeviceReport is what the leader has learned from an attempt to notify a device. It has no effect
// if the user has changed or removed the device in the meantime.
type DeviceReport struct {
	User    string // case-folded name of the device's user
	Device  Item
	Problem string        // such as "404 Not Found", at most 200 bytes; "" if the device works
	Gone    bool          // its push service no longer knows it, so it is removed
	Rest    time.Duration // how long it shall get no notifications
}

func (r *DeviceReport) apply(st *state) {
	it := st.profiles.of[r.User].item(r.Device.Key)
	if it.device == nil || it.value != r.Device.Value || len(r.Problem) > maxDeviceProblem {
		return
	}
	if r.Gone {
		st.dropItem(r.User, it.key)
		st.tellAboutDevice(r.User, it, fmt.Sprintf(
			"was removed, because its subscription has ended (%s). To be notified there again, open Parley in that browser.", r.Problem))
		return
	}
	if r.Problem != "" && !it.isFailing() {
		st.tellAboutDevice(r.User, it, fmt.Sprintf(
			"is failing (%s), so you may miss urgent messages. Test it in the web client, or with 'parley notify test'.", r.Problem))
	}
	d := *it.device
	d.Problem = r.Problem
	d.RestsUntil = 0
	if r.Rest > 0 {
		d.RestsUntil = st.now + int64(r.Rest)
	}
	if r.Problem == "" {
		d.FailingSince = 0
	} else {
		d.FailingSince = cmp.Or(d.FailingSince, st.now)
	}
	st.putDevice(r.User, it, d)
}

// tellAboutDevice sends a notice to the owner of a device. Like any message, it notifies the owner's
// devices.
func (st *state) tellAboutDevice(user string, it profileItem, what string) {
	st.postNotice(notice{to: user, text: fmt.Sprintf("Your device %s at %s %s", it.deviceID(), it.device.Host, what)})
}

// Device is a user's device, as the leader needs it to send notifications.
type Device struct {
	Item                            // as stored in the profile
	User         string             // the case-folded name of its owner
	Incarnation  parley.Incarnation // of its owner
	FailingSince time.Time          // zero unless it is failing
	Problem      string             // why it is failing
	RestsUntil   time.Time          // when its rest should end, by the cluster's time; zero if it has none
}

// Device returns the device that has a key in the profile of a user, whose name is case-folded.
func (f *FSM) Device(user, key string) (Device, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	it := f.st.profiles.of[user].item(key)
	if it.device == nil {
		return Device{}, false
	}
	return f.st.publicDevice(user, it), true
}

// FailingDevices returns one failing device each for the first limit users, by name, who have one.
// users counts all such users.
func (f *FSM) FailingDevices(limit int) (failing []Device, users int) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	var first []string
	for user := range f.st.profiles.failing {
		if i, _ := slices.BinarySearch(first, user); i < limit {
			first = slices.Insert(first[:min(len(first), limit-1)], i, user)
		}
	}
	for _, user := range first {
		items := f.st.profiles.of[user].deviceItems()
		failing = append(failing, f.st.publicDevice(user, items[slices.IndexFunc(items, profileItem.isFailing)]))
	}
	return failing, len(f.st.profiles.failing)
}

func (st *state) publicDevice(user string, it profileItem) Device {
	return Device{
		Item:         Item{it.key, it.value},
		User:         user,
		Incarnation:  st.directory.get(user).incarnation,
		FailingSince: timeOf(it.device.FailingSince),
		Problem:      it.device.Problem,
		RestsUntil:   timeOf(it.device.RestsUntil),
	}
}

// DeviceToTest returns the device that a query names, or the reason why it cannot be tested.
func (f *FSM) DeviceToTest(q parley.TestDevice) (Device, parley.Result) {
	user, _, rep := foldName(q.User, parley.CodeNoSuchUser)
	if rep.refused() {
		return Device{}, rep.result()
	}
	d, found := f.Device(user, parley.ItemDevice+q.ID)
	if !found {
		return d, refusedNoSuchDevice.result()
	}
	if parsed, _ := parley.ParseDevice(d.Value); f.Policy().PushHosts.Service(parsed.Host()) == "" {
		return d, refuseHost(parsed)
	}
	return d, parley.Result{}
}

// deviceStatus describes a device to its owner.
func (st *state) deviceStatus(it profileItem) parley.DeviceStatus {
	d, _ := parley.ParseDevice(it.value)
	status := parley.DeviceStatus{
		ID:           it.deviceID(),
		Label:        d.Label,
		Service:      d.Service(),
		Host:         it.device.Host,
		Token:        it.device.Token,
		FailingSince: timeOf(it.device.FailingSince),
		Problem:      it.device.Problem,
	}
	if st.policy.PushHosts.Service(status.Host) == "" {
		status.Problem = "the policy does not allow its host"
	}
	return status
}
