package fsm

import (
	"slices"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// storeUserCmd creates a user. The password and the invitation code are already hashed.
type storeUserCmd struct {
	parley.StoreUser
	DisplayName string
}

func (c *storeUserCmd) check(actor) (rep reply) {
	if len(c.Verifier) > maxVerifier {
		return reply{code: parley.CodeBadRequest, reason: reasonVerifier}
	}
	c.Name, c.DisplayName, rep = foldWith(name.NewUser, c.Name, parley.CodeBadName)
	return rep
}

func (c *storeUserCmd) apply(st *state, from origin) reply {
	key, invitation := inviteKey(c.Invite), ""
	if st.needsInvite(from.as) {
		invitation = st.record(key)
	}
	if rep := st.admitUser(c, from.as, invitation); rep.refused() {
		return rep
	}
	if invitation != "" {
		st.useInvite(key, invitation)
	}
	incarnation := parley.Incarnation(from.pos)
	if c.Verifier != "" {
		st.accounts++
		st.putLogin(c.Name, &login{
			incarnation:     incarnation,
			verifier:        c.Verifier,
			passwordChanged: from.pos,
			firstPassword:   from.pos,
		})
	}
	st.addMailbox(c.Name, c.DisplayName, incarnation)
	return reply{reason: reasonIncarnation, value: from.pos}
}

// needsInvite reports whether the actor needs an invitation to create a user: the policy says so,
// or the quota of users without an invitation is used up.
func (st *state) needsInvite(as actor) bool {
	if as.kind == asRoot {
		return false
	}
	return st.policy.Registration == parley.RegistrationInvite || st.users() >= st.limits.uninvitedQuota()
}

// admitUser returns a refusal if the user cannot be created. invitation is the stored record of
// the invitation that the command names, or "". It changes nothing.
func (st *state) admitUser(c *storeUserCmd, as actor, invitation string) reply {
	switch {
	case st.directory.get(c.Name) != nil:
		return reply{code: parley.CodeNameTaken}
	case st.limits.DiskFull:
		return reply{code: parley.CodeTooManyUsers, reason: reasonDiskFull}
	case st.users() >= st.limits.Users && as.kind != asRoot:
		return reply{code: parley.CodeTooManyUsers, reason: reasonUsers, value: st.limits.Users}
	case c.Verifier == "" && st.policy.Auth == parley.AuthRequired:
		return reply{code: parley.CodePasswordNeeded, reason: reasonPassword}
	}
	if v, ok := readInvite(invitation); st.needsInvite(as) && (!ok || expired(v.expires, st.now)) {
		if st.policy.Registration != parley.RegistrationInvite {
			return reply{code: parley.CodeTooManyUsers, reason: reasonUninvited, value: st.limits.uninvitedQuota()}
		}
		return reply{code: parley.CodeInviteNeeded, reason: reasonInvite}
	}
	return reply{}
}

// useInvite counts one use of a valid invitation, and deletes it after its last use.
func (st *state) useInvite(key, invitation string) {
	v, _ := readInvite(invitation)
	v.uses--
	if v.uses == 0 {
		st.invites--
		st.setAccountRecord(key, "")
	} else {
		st.setAccountRecord(key, string(v.append(nil)))
	}
}

// deleteUserCmd deletes a user with the mailbox, the memberships, the profile and the user's copies
// of direct messages.
type deleteUserCmd struct{ parley.DeleteUser }

func (c *deleteUserCmd) check(actor) reply { return foldUserName(&c.Name) }

func (c *deleteUserCmd) apply(st *state, from origin) reply {
	box := st.directory.get(c.Name)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	st.events = append(st.events, Event{Kind: EventDeleted, Key: c.Name, Incarnation: box.incarnation})
	if from.as.kind != asRoot { // otherwise one person could leave any number of webhooks behind
		st.revokeWebhooks(st.copyTokens(c.Name))
	}
	st.abortUrgent("its sender was deleted", func(u *urgentMessage) bool { return u.Sender == c.Name })
	st.abortUrgent("its recipient was deleted", func(u *urgentMessage) bool { return u.To == c.Name })
	st.abortUrgent("the creator of its webhook was deleted", func(u *urgentMessage) bool {
		return u.Maker == c.Name && !u.MakerGone
	})
	for _, u := range st.urgent {
		st.dropReach(u, c.Name) // or it would count for a later user of this name
	}
	st.leaveRooms(from.as, c.Name)
	st.removeMailbox(box)
	st.dropProfile(c.Name)
	for _, other := range slices.Clone(st.dmPeers[c.Name]) {
		st.removeDM(c.Name, other)
	}
	return reply{}
}
