package fsm

import (
	"encoding/binary"
	"math"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// policyMeta is the checkpoint's record of cluster-wide authentication state.
type policyMeta struct {
	policy    parley.Policy // as it was set, without defaults filled in
	accounts  uint64        // number of users who have a password or are disabled
	invites   uint64        // number of stored invitations
	ticketKey string        // key that signs login tickets; "" until the first leader sets it
}

func (m *policyMeta) append(dst []byte) []byte {
	dst = appendPolicy(dst, m.policy)
	dst = binary.AppendUvarint(dst, m.accounts)
	dst = binary.AppendUvarint(dst, m.invites)
	return appendString(dst, m.ticketKey)
}

func readPolicyMeta(payload string) (m policyMeta, ok bool) {
	r := reader{s: payload}
	m.policy = readPolicy(&r)
	m.accounts = r.uvarint()
	m.invites = r.uvarint()
	m.ticketKey = r.string(maxNodeText)
	return m, r.done()
}

func appendPolicy(dst []byte, p parley.Policy) []byte {
	dst = append(dst, byte(p.Auth), byte(p.Registration))
	dst = appendString(dst, string(p.PushHosts))
	dst = appendBool(dst, p.PushText)
	for _, limit := range [...]int64{p.FileSize, p.FilesPerUser, p.Files, int64(p.StaleAge)} {
		dst = binary.AppendUvarint(dst, uint64(limit))
	}
	dst = binary.AppendUvarint(dst, uint64(p.Tokens))
	return binary.AppendUvarint(dst, uint64(p.Invites))
}

func readPolicy(r *reader) parley.Policy {
	p := parley.Policy{Auth: parley.AuthMode(r.byte()), Registration: parley.RegistrationMode(r.byte())}
	p.PushHosts = parley.PushHosts(strings.Clone(r.string(parley.MaxPushHosts)))
	p.PushText = r.bool()
	p.FileSize = int64(r.uvarint())
	p.FilesPerUser = int64(r.uvarint())
	p.Files = int64(r.uvarint())
	p.StaleAge = time.Duration(r.uvarint())
	p.Tokens = uint32(r.uvarintAtMost(maxTokens))
	p.Invites = uint32(r.uvarintAtMost(math.MaxUint32))
	if p.Auth > parley.AuthRequired || p.Registration > parley.RegistrationInvite {
		r.fail() // an unknown mode, which only a newer binary can have written
	}
	return p
}

// setPolicyCmd changes some settings of the policy of the cluster.
type setPolicyCmd struct{ parley.SetPolicy }

func (c *setPolicyCmd) check(actor) reply {
	switch p := c.Change.Apply(parley.Policy{}); {
	case p.Auth > parley.AuthRequired || p.Registration > parley.RegistrationInvite || p.Tokens > maxTokens:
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
		st.ticketKey = c.TicketKey
	}
	return reply{}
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
