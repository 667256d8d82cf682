package fsm

import (
	"cmp"
	"fmt"
	"time"
)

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
	d.problem = r.Problem
	d.restsUntil = 0
	if r.Rest > 0 {
		d.restsUntil = st.now + int64(r.Rest)
	}
	if r.Problem == "" {
		d.failingSince = 0
	} else {
		d.failingSince = cmp.Or(d.failingSince, st.now)
	}
	st.putDevice(r.User, it, d)
}

// tellAboutDevice sends a notice to the owner of a device. Like any message, it notifies the owner's
// devices.
func (st *state) tellAboutDevice(user string, it profileItem, what string) {
	st.postNotice(notice{to: user, text: fmt.Sprintf("Your device %s at %s %s", it.deviceID(), it.device.host, what)})
}
