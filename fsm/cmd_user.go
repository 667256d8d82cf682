package fsm

import (
	"slices"

	"github.com/parley-chat/parley"
)

func create(st *state, o *op) reply {
	key, invitation := inviteKey(o.account.invite), ""
	if st.needsInvite(o) {
		invitation = st.record(key)
	}
	if p := st.refuseUser(o, invitation); p.code != parley.CodeOK {
		return p
	}
	if invitation != "" {
		st.useInvite(key, invitation)
	}
	if a := o.account; a.verifier != "" {
		st.accounts++
		st.putLogin(o.name, &login{incarnation: parley.Incarnation(o.pos), verifier: a.verifier, passwordChanged: o.pos, firstPassword: o.pos})
	}
	st.addMailbox(o.name, o.displayName, parley.Incarnation(o.pos))
	return reply{reason: reasonIncarnation, value: o.pos}
}

func remove(st *state, o *op) reply {
	box := st.directory.get(o.name)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	st.events = append(st.events, Event{Kind: EventDeleted, Key: o.name, Incarnation: box.incarnation})
	if o.as.kind != asAdmin { // otherwise one person could leave any number of webhooks behind
		st.revokeWebhooks(st.tokens(o.name))
	}
	st.closeUrgentFrom(st.displayName(o.name, o.name))
	st.removeMailbox(box)
	st.leaveRooms(o.name)
	st.dropProfile(o.name)
	for _, other := range slices.Clone(st.dmPeers[o.name]) {
		st.removeDM(o.name, other)
	}
	return reply{}
}

// needsInvite returns whether a new user needs an invitation.
func (st *state) needsInvite(o *op) bool {
	return o.as.kind != asAdmin && (st.policy.Registration == parley.RegistrationInvite || st.users() >= st.limits.uninvitedQuota())
}

// refuseUser returns why a new user is refused. invitation is the record of the invitation.
func (st *state) refuseUser(o *op, invitation string) reply {
	switch {
	case st.directory.get(o.name) != nil:
		return reply{code: parley.CodeNameTaken}
	case st.limits.DiskFull:
		return reply{code: parley.CodeTooManyUsers, reason: reasonDiskFull}
	case st.users() >= st.limits.Users && o.as.kind != asAdmin:
		return reply{code: parley.CodeTooManyUsers, reason: reasonUsers, value: st.limits.Users}
	case o.account.verifier == "" && st.policy.Auth == parley.AuthRequired:
		return reply{code: parley.CodePasswordNeeded, reason: reasonPassword}
	}
	if v, ok := readInvite(invitation); st.needsInvite(o) && (!ok || expired(v.expires, st.now)) {
		if st.policy.Registration != parley.RegistrationInvite {
			return reply{code: parley.CodeTooManyUsers, reason: reasonUninvited, value: st.limits.uninvitedQuota()}
		}
		return reply{code: parley.CodeInviteNeeded, reason: reasonInvite}
	}
	return reply{}
}

// useInvite counts a use of an invitation.
func (st *state) useInvite(key, invitation string) {
	v, _ := readInvite(invitation) // refuseUser has checked it
	if v.uses--; v.uses == 0 {
		st.invites--
		st.setAccountRecord(key, "")
	} else {
		st.setAccountRecord(key, string(v.append(nil)))
	}
}
