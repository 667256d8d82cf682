package fsm

import (
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Device is a user's device, as the leader needs it to send notifications.
type Device struct {
	Item                            // as stored in the profile
	User         string             // the case-folded name of its owner
	Incarnation  parley.Incarnation // of its owner
	FailingSince time.Time          // zero unless it is failing
	Problem      string             // why it is failing
	RestsUntil   time.Time          // it gets no notification before then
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
		FailingSince: timeOf(it.device.failingSince),
		Problem:      it.device.problem,
		RestsUntil:   timeOf(it.device.restsUntil),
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
		return d, reply{code: parley.CodeBadRequest, reason: reasonNoDevice}.result()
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
		Host:         it.device.host,
		Token:        it.device.token,
		FailingSince: timeOf(it.device.failingSince),
		Problem:      it.device.problem,
	}
	if st.policy.PushHosts.Service(status.Host) == "" {
		status.Problem = "the policy does not allow its host"
	}
	return status
}
