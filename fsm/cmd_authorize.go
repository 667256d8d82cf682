package fsm

import "github.com/parley-chat/parley"

// authorize returns a refusal if the actor may not make the command. This is decided at
// the command's place in the log, so it cannot race with a change of the policy, a
// password or a token.
func authorize(st *state, o *op) reply {
	if o.as.kind == asUser && !st.valid(&o.as) {
		return reply{code: parley.CodeUnauthenticated, reason: reasonStale}
	}
	if isRoom(o.as.name) && o.kind != opRefuse && (o.kind != opSend || o.name != o.as.name || o.redacts()) { // a webhook only speaks
		return reply{code: parley.CodePermissionDenied, reason: reasonRoom}
	}
	switch o.kind {
	case opSend:
		return authorizeSend(st, o)
	case opAck, opMark, opSetProfile, opDelete, opStorePassword, opAddToken, opRevokeToken:
		return authorizeOwner(st, o)
	case opSetDisabled, opSetPolicy, opAddInvite, opRevokeInvite:
		if o.as.kind != asAdmin {
			return reply{code: parley.CodePermissionDenied, reason: reasonAdmin}
		}
	}
	return reply{}
}

// valid returns whether the login of a user is still valid.
func (st *state) valid(a *actor) bool {
	l := st.login(a.name)
	if l == nil || l.incarnation != a.incarnation {
		return false
	}
	if l.passwordChanged == a.credential && !isRoom(a.name) {
		return !l.disabled
	}
	t := l.token(parley.TokenID(a.credential))
	return t != nil && !expired(t.expires, st.now) && !l.disabled && t.isWebhook() == isRoom(a.name)
}

// authorizeOwner checks commands about one user. Only that user may make them, or an
// administrator. If the policy says AuthOpen and the user has no password, everybody may.
// Administrators cannot say what a user has read, or change a profile.
func authorizeOwner(st *state, o *op) reply {
	open := st.policy.Auth == parley.AuthOpen && o.kind != opAddToken && st.login(o.name) == nil
	switch {
	case o.as.kind == asAdmin && o.kind != opAck && o.kind != opMark && o.kind != opSetProfile, o.as.kind == asUser && o.as.name == o.name:
		return reply{}
	case o.as.kind == asAdmin, o.as.kind == asUser && !open:
		return reply{code: parley.CodePermissionDenied, reason: reasonNotOwner}
	case !open:
		return reply{code: parley.CodeUnauthenticated, reason: reasonLogin}
	}
	return reply{}
}
