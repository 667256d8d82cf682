package fsm

import (
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// setAdministratorCmd gives or takes the role of an administrator. The role is part of the login, so
// it ends with the user.
type setAdministratorCmd struct{ parley.SetAdministrator }

func (c *setAdministratorCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *setAdministratorCmd) apply(st *state, _ origin) reply {
	l, ok := st.copyLogin(c.User)
	switch {
	case !ok:
		return reply{code: parley.CodeNoSuchUser}
	case l.administrator == c.Administrator:
		return reply{}
	case c.Administrator && !l.hasPassword():
		return refusedPasswordNeededForAdministrator
	}
	st.dropReset(c.User)
	st.dropLinksOf(c.User)
	l.administrator = c.Administrator
	st.putLogin(c.User, &l)
	st.tellProfileChanged(c.User)
	return reply{}
}

// isLastAdministrator reports whether a user is an administrator, and no other one is enabled.
func (st *state) isLastAdministrator(user string) bool {
	for other := range st.administrators { // map order is safe here: any match has the same outcome
		if other != user && !st.disabled[other] {
			return false
		}
	}
	return st.administrators[user]
}

// makeLobbyOwner makes a new user an owner of the lobby, unless that has been deleted.
func (st *state) makeLobbyOwner(user string, pos uint64) {
	if st.rooms[parley.Lobby] == nil {
		return
	}
	e := st.roleEvent(parley.Lobby, actor{kind: asUser, name: user}, user, user)
	st.changeMember(parley.Lobby, user, member{role: parley.RoomOwner, since: pos, read: pos}, e)
}

// enableBrowserPushCmd allows the push services of the known browsers, and keeps the other hosts.
type enableBrowserPushCmd struct{ parley.EnableBrowserPush }

func (c *enableBrowserPushCmd) check(actor) reply { return reply{} }

func (c *enableBrowserPushCmd) apply(st *state, _ origin) reply {
	return st.putPushHosts(st.policy.PushHosts.WithBrowsers())
}

// allowPushHostCmd allows one more public host, and keeps the other hosts.
type allowPushHostCmd struct{ parley.AllowPushHost }

func (c *allowPushHostCmd) check(actor) reply {
	c.Host = strings.ToLower(c.Host)
	if !parley.IsPublicHostName(c.Host) {
		return refusedBadPublicHost
	}
	return reply{}
}

func (c *allowPushHostCmd) apply(st *state, _ origin) reply {
	return st.putPushHosts(st.policy.PushHosts.WithPublic(c.Host))
}

func (st *state) putPushHosts(hosts parley.PushHosts) reply {
	if len(hosts) > parley.MaxPushHosts {
		return refusedPushHostsFull.withValue(parley.MaxPushHosts).withSize(len(hosts))
	}
	policy := st.policy
	policy.PushHosts = hosts
	st.putPolicy(policy)
	return reply{}
}

// The maximum numbers of invitations and of accounts in one result, so that it fits into a frame.
const (
	pageInvites  = 256
	pageAccounts = 256
)

// Administrators returns the display names of all administrators, sorted without regard to case.
func (f *FSM) Administrators() []string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	names := []string{}
	for _, user := range slices.Sorted(maps.Keys(f.st.administrators)) {
		names = append(names, f.st.displayName(user, user))
	}
	return names
}
