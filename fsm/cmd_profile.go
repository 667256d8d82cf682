package fsm

import (
	"strings"
	"unicode/utf8"

	"github.com/parley-chat/parley"
)

func (o *op) fillProfile(c parley.SetProfile) reply {
	switch {
	case c.Item == "" || len(c.Item) > maxItemKey || !utf8.ValidString(c.Item):
		return reply{code: parley.CodeBadText, reason: reasonItemKey}
	case len(c.Value) > maxProfile:
		return reply{code: parley.CodeMailboxFull, reason: reasonProfile}
	case !utf8.ValidString(c.Value):
		return reply{code: parley.CodeBadText, reason: reasonNotUTF8}
	}
	o.item = &profileItem{c.Item, c.Value}
	if rep := o.checkItem(); rep.code != parley.CodeOK {
		return rep
	}
	return o.fillUser(opSetProfile, c.User)
}

func setProfile(st *state, o *op) reply {
	if rep := st.refuseDevice(o); rep.code != parley.CodeOK {
		return rep
	}
	p := st.profiles.of[o.name]
	_, was := p.find(o.item.key)
	more := max(o.item.space(), was) - was
	switch quota := o.as.profileQuota(p.space + more); {
	case st.directory.get(o.name) == nil:
		return reply{code: parley.CodeNoSuchUser}
	case more == 0:
	case st.limits.DiskFull:
		return reply{code: parley.CodeMailboxFull, reason: reasonDiskFull}
	case p.space+more > maxProfile:
		return reply{code: parley.CodeMailboxFull, reason: reasonProfile}
	case st.profiles.space+more > quota:
		return reply{code: parley.CodeMailboxFull, reason: reasonProfiles, value: quota}
	}
	st.putItem(o.name, profileItem{strings.Clone(o.item.key), strings.Clone(o.item.value)})
	return reply{}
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
