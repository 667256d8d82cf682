package fsm

import "github.com/parley-chat/parley/api/parley"

// authorize enforces the rights from the table of commands; see [parley.Access]. It runs at the
// command's position in the log, so it cannot race with a change of the policy, a password or a
// token. Package auth has already checked the scope of the token.
func authorize(st *state, o *op) reply {
	if o.as.kind == asUser && !st.loginIsValid(&o.as) {
		return refusedLoginExpired
	}
	if o.command == nil {
		return authorizeSend(st, &o.send, &o.as)
	}
	c, fromClient := o.command.(clientCommand)
	switch {
	case !fromClient:
		return reply{}
	case rowOf(c).rights.Access == parley.AccessWebhook && o.as.isWebhook() && o.as.name == c.Key():
		return reply{}
	case o.as.isWebhook(): // webhooks can only send messages
		return refusedRoleTooLow
	}
	switch rights := rowOf(c).rights; rights.Access {
	case parley.AccessPublic:
		return reply{}
	case parley.AccessUser, parley.AccessUserOrRoot:
		return authorizeAsUser(st, &o.as, c.Key(), rights)
	case parley.AccessRoomRole:
		if c, ok := c.(roomCommand); ok {
			return authorizeInRoom(st, &o.as, c.issuer())
		}
	case parley.AccessAdministrator:
		if o.as.kind == asRoot || st.actsAsAdministrator(&o.as) {
			return reply{}
		}
		return refusedAdminRequired
	case parley.AccessLogin:
		if o.as.kind == asUser {
			return reply{}
		}
		return refusedNeedsOwnLogin
	case parley.AccessRoot:
		if o.as.kind == asRoot {
			return reply{}
		}
		return refusedRootRequired
	}
	return reply{code: parley.CodePermissionDenied} // deny by default: no rule grants this command to anybody
}

// actsAsAdministrator reports whether a valid login is that of an administrator, with the password or a
// token of the full scope.
func (st *state) actsAsAdministrator(a *actor) bool {
	if a.kind != asUser || !st.administrators[a.name] {
		return false
	}
	t := st.tokenOf(a)
	return t == nil || t.scope == parley.ScopeFull
}

// isUnprotected reports whether any client may act as a user without logging in: the policy is
// open, and the user has no password and is not disabled.
func (st *state) isUnprotected(user string) bool {
	return st.policy.Auth == parley.AuthOpen && st.login(user) == nil
}

// authorizeAsUser checks a command that concerns the account or the data of one user.
func authorizeAsUser(st *state, as *actor, user string, rights parley.CommandSpec) reply {
	switch {
	case as.kind == asRoot && rights.Access == parley.AccessUserOrRoot:
		return reply{}
	case as.kind == asRoot:
		return refusedOtherUser
	case as.kind == asUser && as.name == user, !rights.NeedsPassword && st.isUnprotected(user):
		return reply{}
	case as.kind == asUser:
		return refusedOtherUser
	case st.isUnprotected(user): // asking for a login would mislead, because this user has none
		return refusedPasswordNeededForToken
	}
	return refusedLoginRequired
}

// authorizeInRoom checks that the actor is the user who claims to issue a command about a room.
// The command itself checks that user's role.
func authorizeInRoom(st *state, as *actor, issuer string) reply {
	switch {
	case as.kind == asRoot:
		return reply{}
	case as.kind == asUser && as.name != issuer:
		return refusedOtherUser
	case as.kind == anonymous && !st.isUnprotected(issuer):
		return refusedLoginRequired
	case st.directory.get(issuer) == nil:
		return refusedNoSuchIssuer
	}
	return reply{}
}

// authorizeSend checks that the actor may send in the name that the message claims. For a client
// that has logged in, package auth has set that name.
func authorizeSend(st *state, send *sendCmd, as *actor) reply {
	switch {
	case as.isWebhook() && (send.to != as.name || send.isRedaction()):
		return refusedRoleTooLow
	case as.kind == asUser:
		return reply{}
	case as.kind == asRoot:
		return refusedOtherUser
	case st.policy.Auth == parley.AuthRequired:
		return refusedLoginRequired
	case st.accounts > 0 && send.senderLen > 0 && st.login(send.claimedSender()) != nil:
		return refusedSenderNeedsLogin
	}
	return reply{}
}
