package fsm

import (
	"cmp"
	"slices"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// Accounts. This file creates, disables and deletes users. The files account_*.go have their logins,
// tokens, invitations, SSO identities and profiles, and the policy. These invariants hold:
//
//   - A user exists exactly as long as the mailbox with the user's folded name does. Its incarnation tells
//     the user from an earlier one of that name, whose credentials and roles never pass on.
//   - Of a password, a user's token or an invitation, the log and the state have only a hash.
//   - A credential is checked again at the position of each command (authorize.go), and expires by the
//     cluster's time. So no command can overtake a revocation, and all nodes decide alike.
//   - Only a user without a login record can be used without logging in, and only while the policy is open.
//   - Deleting a user takes a single command. deleteUserCmd.apply shows the order of its effects.

// storeUserCmd creates a user. The password and the invitation code are already hashed.
type storeUserCmd struct {
	parley.StoreUser
	DisplayName string
}

func (c *storeUserCmd) check(actor) (rep reply) {
	if len(c.Verifier) > maxVerifier {
		return refusedSecretNotHashed
	}
	c.Name, c.DisplayName, rep = foldWith(name.NewUser, c.Name, parley.CodeBadName)
	return rep
}

func (c *storeUserCmd) apply(st *state, from origin) reply {
	if rep := st.admitUser(c, from.as); rep.refused() {
		return rep
	}
	invitation, invited := st.findInvite(c.Invite)
	if invited { // also if the policy needs none, so that the list of invitations shows which were used
		invitation.Uses--
		st.putInvite(invitation)
	}
	incarnation := parley.Incarnation(from.pos)
	if c.Verifier != "" {
		st.accounts++
		st.putLogin(c.Name, &login{
			incarnation:     incarnation,
			verifier:        c.Verifier,
			passwordCreated: st.now,
			passwordChanged: from.pos,
			firstPassword:   from.pos,
			administrator:   invitation.Administrator,
		})
	}
	st.addMailbox(c.Name, c.DisplayName, incarnation)
	if invitation.Administrator {
		st.makeLobbyOwner(c.Name, from.pos)
	}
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

// admitUser returns a refusal if the user cannot be created. It changes nothing.
func (st *state) admitUser(c *storeUserCmd, as actor) reply {
	invitation, invited := st.findInvite(c.Invite)
	// A closed cluster refuses an uninvited client below, whatever the name, and so does not reveal who exists.
	if !isClosed(st.policy) || invited || as.kind == asRoot {
		if rep := st.admitName(c.Name, as); rep.refused() {
			return rep
		}
	}
	switch {
	case c.Verifier == "" && st.policy.Auth == parley.AuthRequired:
		return refusedPasswordNeeded
	case c.Verifier == "" && invitation.Administrator:
		return refusedPasswordNeededForAdministrator
	}
	if st.needsInvite(as) && !invited {
		if st.policy.Registration != parley.RegistrationInvite {
			return refusedTooManyUninvitedUsers.withValue(st.limits.uninvitedQuota())
		}
		return refusedInviteNeeded
	}
	return reply{}
}

// admitName returns a refusal if a name is taken, or there is no space for another user.
func (st *state) admitName(user string, as actor) reply {
	switch {
	case st.directory.get(user) != nil:
		return reply{code: parley.CodeNameTaken}
	case st.limits.DiskFull:
		return refusedDiskFull.withCode(parley.CodeTooManyUsers)
	case st.users() >= st.limits.Users && as.kind != asRoot:
		return refusedTooManyUsers.withValue(st.limits.Users)
	}
	return reply{}
}

// findInvite returns the invitation with this hash, or the zero value if there is none or it has expired.
func (st *state) findInvite(hash parley.Hash) (invite, bool) {
	if v := st.invitations[hash.ID()]; v.opensWith(hash, st.now) {
		return v, true
	}
	return invite{}, false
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
	if from.as.kind != asRoot && st.isLastAdministrator(c.Name) {
		return refusedLastAdministrator
	}
	st.events = append(st.events, Event{Kind: EventDeleted, Key: c.Name, Incarnation: box.incarnation})
	if from.as.kind == asRoot {
		st.announceWebhooksLeftBehind(c.Name, "deleted")
	} else { // or one person could leave any number of webhooks behind
		st.revokeWebhooks(st.copyTokens(c.Name))
	}
	st.abortUrgent("its sender was deleted", func(u *urgentMessage) bool { return u.Sender == c.Name })
	st.abortUrgent("its recipient was deleted", func(u *urgentMessage) bool { return u.To == c.Name })
	for _, u := range st.urgent {
		st.dropReach(u, c.Name) // or it would count for a later user of this name
	}
	st.dropReset(c.Name)
	st.dropLinksOf(c.Name)
	st.dropSSOIdentity(c.Name)
	st.removeDevices(c.Name, "the user was deleted", anyDevice)
	st.leaveRooms(from.as, c.Name)
	st.removeMailbox(box)
	st.dropProfile(c.Name)
	for _, other := range slices.Clone(st.dmPeers[c.Name]) {
		st.removeDM(c.Name, other)
	}
	return reply{}
}

// CheckUser returns the refusal that a request to create a user would get now, or CodeOK. It lets
// the caller skip the expensive password hash for a request that would fail.
func (f *FSM) CheckUser(r parley.Request) parley.Result {
	as, rep := checkActor(r.As)
	if rep.refused() {
		return rep.result()
	}
	checked, rep := checkRequest(r.Command, as)
	c, ok := checked.(*storeUserCmd)
	if rep.refused() || !ok {
		return cmp.Or(rep, reply{code: parley.CodeUnsupported}).result()
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.admitUser(c, as).result()
}

// setDisabledCmd disables a user's account, which blocks all its logins, or enables it again.
type setDisabledCmd struct{ parley.SetDisabled }

func (c *setDisabledCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *setDisabledCmd) apply(st *state, from origin) reply {
	l, ok := st.copyLogin(c.User)
	if !ok {
		return reply{code: parley.CodeNoSuchUser}
	}
	if l.administrator && from.as.kind != asRoot {
		return refusedTargetIsAdministrator
	}
	if from.as.kind == asRoot {
		l.disabledByRoot = c.Disabled
	} else if l.disabledByRoot && !c.Disabled {
		return refusedDisabledByRoot
	}
	if c.Disabled {
		st.dropReset(c.User)
		st.dropLinksOf(c.User)
	}
	if c.Disabled && !l.disabled {
		st.abortUrgent("its sender was disabled", func(u *urgentMessage) bool { return u.Sender == c.User })
		st.announceWebhooksLeftBehind(c.User, "disabled")
	}
	st.announceUrgentFor(c.User)
	l.disabled = c.Disabled
	if l.verifier == "" && !l.disabled {
		st.dropLogin(c.User) // without a password, any client can act as the user again
	} else {
		st.saveLogin(c.User, l)
	}
	return reply{}
}
