package fsm

import (
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
)

// setProfileCmd stores or deletes one item of a user's profile.
type setProfileCmd struct {
	parley.SetProfile
	// DeviceHost is the host of the push endpoint, if the item is a device. The leader parses the
	// URL, because parsers differ between versions of Go.
	DeviceHost string
}

func (c *setProfileCmd) item() profileItem { return profileItem{key: c.Item, value: c.Value} }

func (c *setProfileCmd) check(actor) reply {
	switch {
	case c.Item == "" || len(c.Item) > maxItemKey || !utf8.ValidString(c.Item):
		return reply{code: parley.CodeBadText, reason: reasonItemKey}
	case len(c.Value) > maxProfile:
		return reply{code: parley.CodeMailboxFull, reason: reasonProfile}
	case !utf8.ValidString(c.Value):
		return reply{code: parley.CodeBadText, reason: reasonNotUTF8}
	case c.Value == "": // an empty value deletes the item, and needs no validation
	case c.item().isDevice():
		device, ok := parley.ParseDevice(c.Value)
		if !ok {
			return reply{code: parley.CodeBadText, reason: reasonDevice}
		}
		c.DeviceHost = device.Host()
	case c.Item == parley.ItemQuiet:
		if _, ok := parley.ParseQuietHours(c.Value); !ok {
			return reply{code: parley.CodeBadText, reason: reasonQuiet}
		}
	}
	return foldUserName(&c.User)
}

func (c *setProfileCmd) apply(st *state, from origin) reply {
	if rep := c.admitDevice(st); rep.refused() {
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
		return reply{code: parley.CodeMailboxFull, reason: reasonDiskFull}
	case p.space+growth > maxProfile:
		return reply{code: parley.CodeMailboxFull, reason: reasonProfile}
	case st.profiles.space+growth > quota:
		return reply{code: parley.CodeMailboxFull, reason: reasonProfiles, value: quota}
	}
	if c.item().isDevice() && c.Value != "" {
		st.putDevice(c.User, c.item(), c.deviceState(st, from))
	} else {
		st.putItem(c.User, c.item())
	}
	return reply{}
}

// deviceState returns the state of the device that the command stores. A device that is stored again
// unchanged keeps its state: that does not show that it works.
func (c *setProfileCmd) deviceState(st *state, from origin) deviceState {
	d := deviceState{host: c.DeviceHost, added: from.pos, created: st.now}
	if old := st.profiles.of[c.User].item(c.Item); old.value == c.Value {
		d = *old.device
	}
	d.unprotected = st.login(c.User) == nil
	d.token = 0
	if from.as.byToken {
		d.token = parley.TokenID(from.as.credential)
	}
	return d
}

// admitDevice refuses a device whose host the policy does not allow, or one too many for the user.
// Other items pass.
func (c *setProfileCmd) admitDevice(st *state) reply {
	switch {
	case !c.item().isDevice() || c.Value == "":
	case st.policy.PushHosts.Service(c.DeviceHost) == "":
		return reply{code: parley.CodePermissionDenied, reason: reasonDeviceHost}
	case st.profiles.devices[c.User] >= maxDevices && st.profiles.of[c.User].get(c.Item) == "":
		return reply{code: parley.CodeMailboxFull, reason: reasonDevices, value: maxDevices}
	}
	return reply{}
}
