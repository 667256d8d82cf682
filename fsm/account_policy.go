package fsm

import (
	"github.com/parley-chat/parley/api/parley"
)

// policyRecord loads the policy from a checkpoint, and reports whether it is well-formed.
func (c *contents) policyRecord(payload string) bool {
	return decodeRecord(payload, &c.policy) && isPolicyInRange(c.policy) && len(c.policy.PushHosts) <= parley.MaxPushHosts
}

// isPolicyInRange reports whether this binary knows a policy's modes, and supports its number of tokens.
func isPolicyInRange(p parley.Policy) bool {
	return p.Auth <= parley.AuthRequired && p.Registration <= parley.RegistrationInvite &&
		p.PushText <= parley.PushTextOff && p.Tokens <= maxTokens
}

// setPolicyCmd changes some settings of the policy of the cluster.
type setPolicyCmd struct{ parley.SetPolicy }

func (c *setPolicyCmd) check(actor) reply {
	switch p := c.Change.Apply(parley.Policy{}); {
	case !isPolicyInRange(p):
		return refusedBadPolicy
	case !p.PushHosts.Valid():
		return refusedBadPolicyPushHosts
	case p.FileSize > parley.MaxFileSize:
		return refusedBadPolicyFileSize
	}
	return reply{}
}

func (c *setPolicyCmd) apply(st *state, _ origin) reply {
	policy := c.Change.Apply(st.policy)
	if st.sso.settings.On() && !isClosed(policy) {
		return refusedBadPolicyForSSO
	}
	st.putPolicy(policy)
	return reply{}
}

func (st *state) putPolicy(p parley.Policy) {
	wereOn := st.notificationsOn()
	st.policy = p
	for room := range st.rooms { // the policy decides which devices work
		st.unsettleIfPaging(room)
	}
	if st.notificationsOn() != wereOn {
		st.resetNotifications()
	}
	st.revision.Add(1)
}

// AddStartClosed appends a command that makes a new cluster require logins and invitations. It has
// an effect only in the cluster's first entry. So a leader can add it whenever its own state is new
// (see [FSM.IsNew]), although that state may merely lag behind the log.
func (b *Batch) AddStartClosed() { b.addLeaderCommand(&startClosedCmd{}) }

type startClosedCmd struct{}

func (c *startClosedCmd) apply(st *state, _ origin) reply {
	if st.inFirstEntry {
		st.policy.Auth, st.policy.Registration = parley.AuthRequired, parley.RegistrationInvite
		st.revision.Add(1)
	}
	return reply{}
}

// AddSetTicketKey appends a command that sets the key for login tickets, unless there is one
// already. The result is CodeBadRequest if the key is empty or longer than 255 bytes.
func (b *Batch) AddSetTicketKey(key string) { b.addNodeCommand(&setTicketKeyCmd{key}, key) }

type setTicketKeyCmd struct {
	TicketKey string `log:"secret"`
}

func (c *setTicketKeyCmd) apply(st *state, _ origin) reply {
	if st.ticketKey == "" {
		st.putTicketKey(c.TicketKey)
	}
	return reply{}
}

// putTicketKey stores the key for login tickets, or deletes it if key is empty. The logins by ticket end.
func (st *state) putTicketKey(key string) {
	st.ticketKey, st.ticketKeyID = key, parley.TicketKeyID(key)
	st.setAccountRecord(keyTicketKey, key)
}

func (c *contents) ticketKeyRecord(payload string) bool {
	c.ticketKey, c.ticketKeyID = payload, parley.TicketKeyID(payload)
	return len(payload) <= maxNodeText
}

// Policy returns the cluster's current policy, with defaults filled in.
func (f *FSM) Policy() parley.Policy {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.policy.WithDefaults()
}

// TicketKey returns the key that signs login tickets, or "" until the first leader has set one.
func (f *FSM) TicketKey() string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.ticketKey
}

// UsersWithoutPassword returns the number of users that could not log in if the policy said
// AuthRequired. Disabled users do not count.
func (f *FSM) UsersWithoutPassword() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.users() - f.st.accounts
}

// CountCutOffDevices returns how many devices the policy allows now, but would not with these push hosts.
func (f *FSM) CountCutOffDevices(hosts parley.PushHosts) (n int) {
	var devices []Item
	f.mu.RLock()
	current := f.st.policy.PushHosts
	for user := range f.st.profiles.devices {
		devices = append(devices, f.st.profiles.of[user].devices()...)
	}
	f.mu.RUnlock() // parsing takes too long to hold up the log
	for _, it := range devices {
		if d, _ := parley.ParseDevice(it.Value); current.Allows(d) && !hosts.Allows(d) {
			n++
		}
	}
	return n
}
