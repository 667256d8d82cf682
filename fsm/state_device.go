package fsm

import (
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// deviceState is what the cluster knows about a device, beside the profile item that describes it.
// A stored deviceState never changes; see [state.putDevice].
type deviceState struct {
	host    string         // of its endpoint, as the leader has parsed it
	added   uint64         // position of the command that added it; tells it from an earlier device with its ID
	created int64          // time of that command, in Unix nanoseconds
	token   parley.TokenID // the token that added it, or 0
	// unprotected is true if its owner has no password. That never changes: the first one removes all devices.
	unprotected bool

	failingSince int64  // in Unix nanoseconds; 0 unless it is failing
	problem      string // why the last attempt failed, such as "404 Not Found"
	restsUntil   int64  // in Unix nanoseconds; the leader sends it nothing before then
}

const (
	maxDeviceHost    = 256 // bytes of a host with its port
	maxDeviceProblem = 200 // bytes
)

func (d *deviceState) append(dst []byte) []byte {
	dst = appendString(dst, d.host)
	dst = binary.AppendUvarint(dst, d.added)
	dst = binary.BigEndian.AppendUint64(dst, uint64(d.created))
	dst = binary.AppendUvarint(dst, uint64(d.token))
	dst = appendBool(dst, d.unprotected)
	dst = binary.BigEndian.AppendUint64(dst, uint64(d.failingSince))
	dst = appendString(dst, d.problem)
	return binary.BigEndian.AppendUint64(dst, uint64(d.restsUntil))
}

func readDeviceState(r *reader) *deviceState {
	return &deviceState{
		host:         r.string(maxDeviceHost),
		added:        r.uvarint(),
		created:      r.int64(),
		token:        parley.TokenID(r.uvarint()),
		unprotected:  r.bool(),
		failingSince: r.int64(),
		problem:      r.string(maxDeviceProblem),
		restsUntil:   r.int64(),
	}
}

// isDevice reports whether the item registers a device for notifications. See ADR 100.
func (it profileItem) isDevice() bool { return strings.HasPrefix(it.key, parley.ItemDevice) }

// deviceID returns the ID of the device that the item registers.
func (it profileItem) deviceID() string { return strings.TrimPrefix(it.key, parley.ItemDevice) }

// isFailing reports whether the device that the item registers is known to fail.
func (it profileItem) isFailing() bool { return it.device.failingSince != 0 }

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
		lockedOut := it.device.unprotected && st.policy.Auth == parley.AuthRequired
		return !it.isFailing() && !lockedOut && st.policy.PushHosts.Service(it.device.host) != ""
	})
}

// devicesFailingSince returns since when all devices of a user have been failing. It returns the
// zero time if the user has no device, or one that is not failing.
func (st *state) devicesFailingSince(user string) time.Time {
	var since int64
	for _, it := range st.profiles.of[user].deviceItems() {
		if !it.isFailing() {
			return time.Time{}
		}
		since = max(since, it.device.failingSince)
	}
	return timeOf(since)
}

// dropDevices removes all notification devices of a user. It is used when somebody other than the
// account's owner may have registered them.
func (st *state) dropDevices(user string) {
	for _, d := range st.profiles.of[user].devices() {
		st.dropItem(user, d.Key)
	}
}

// dropDevicesOf removes the devices that a user has added with a token.
func (st *state) dropDevicesOf(user string, t token) {
	for _, it := range slices.Clone(st.profiles.of[user].deviceItems()) {
		if it.device.token == t.hash.ID() {
			st.dropItem(user, it.key)
		}
	}
}
