package fsm

import (
	"strings"

	"github.com/parley-chat/parley"
)

// Devices are items of profiles. See ADR 100.

func (it profileItem) isDevice() bool { return strings.HasPrefix(it.key, parley.ItemDevice) }

func (p profile) devices() (all []Item) {
	for i, _ := p.find(parley.ItemDevice); i < len(p.items) && p.items[i].isDevice(); i++ {
		all = append(all, Item{p.items[i].key, p.items[i].value})
	}
	return all
}

// checkItem checks the items that the cluster reads itself. It runs before the log, because URLs and time
// zones depend on the version of Go.
func (o *op) checkItem() reply {
	switch it := o.item; {
	case it.value == "":
	case it.isDevice():
		d, ok := parley.ParseDevice(it.value)
		if o.displayName = d.Host(); !ok {
			return reply{code: parley.CodeBadText, reason: reasonDevice}
		}
	case it.key == parley.ItemQuiet:
		if _, ok := parley.ParseQuietHours(it.value); !ok {
			return reply{code: parley.CodeBadText, reason: reasonQuiet}
		}
	}
	return reply{}
}

// refuseDevice returns why a profile cannot have an item, if that is a device.
func (st *state) refuseDevice(o *op) reply {
	switch {
	case !o.item.isDevice() || o.item.value == "":
	case st.policy.PushHosts.Service(o.displayName) == "":
		return reply{code: parley.CodePermissionDenied, reason: reasonDeviceHost}
	case st.profiles.devices[o.name] >= maxDevices && st.profiles.of[o.name].get(o.item.key) == "":
		return reply{code: parley.CodeMailboxFull, reason: reasonDevices, value: maxDevices}
	}
	return reply{}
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
