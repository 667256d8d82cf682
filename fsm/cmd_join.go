package fsm

import (
	"time"

	"github.com/parley-chat/parley/internal/trust"
)

// The commands with which the leader lets nodes join, and cleans up after their removal.

// AddJoinToken appends a command that stores a token, in place of an earlier one for the same name.
// It has no effect if the name is in the configuration, if MaxAdmissions other names have a token, or
// while [FSM.SecretsExposedAt] is not 0. [FSM.Token] shows the outcome.
func (b *Batch) AddJoinToken(t trust.Token) {
	c := &joinTokenCmd{t.Name, t.Credential().TokenID, t.Secret, t.Expires.UTC()}
	b.addNodeCommand(c, c.Name, c.Secret)
}

type joinTokenCmd struct {
	Name, TokenID string
	Secret        string `log:"secret"`
	Expires       time.Time
}

func (c *joinTokenCmd) apply(st *state, _ origin) reply {
	// Rule 5 of ADR 118: a removed node is connected until its removal is applied. So it may have seen, or
	// asked for, a token that follows the removal in the log.
	if st.exposedAt != 0 {
		return reply{}
	}
	servers := st.servers()
	for _, s := range servers {
		if string(s.Address) == c.Name {
			return reply{}
		}
	}
	st.deleteAdmissions(func(a Admission) bool {
		return a.Name == c.Name || timeOf(st.now).After(a.Expires) && !hasKey(servers, a.Key)
	})
	if len(st.admissions) >= MaxAdmissions {
		return reply{}
	}
	st.putAdmission(Admission{
		Node:       trust.Node{Name: c.Name},
		Credential: trust.Credential{TokenID: c.TokenID, Secret: c.Secret},
		Expires:    timeOf(stampOf(c.Expires)), // as a checkpoint stores it
	})
	return reply{}
}

// AddAdmit appends a command that spends a token on a node's key, and records the node's address. tokenID
// is "" if the node has proved the join secret instead. [FSM.Admitted] shows the outcome, and
// [FSM.CheckJoin] the reason of a refusal. The leader then adds the node to Raft's configuration.
func (b *Batch) AddAdmit(n trust.Node, tokenID string) {
	b.addNodeCommand(&admitCmd{n.Name, n.Key, n.Addr, tokenID}, n.Key, n.Name, n.Addr, tokenID)
}

type admitCmd struct{ Name, Key, Addr, TokenID string }

func (c *admitCmd) apply(st *state, _ origin) reply {
	n := trust.Node{Name: c.Name, Key: c.Key, Addr: c.Addr}
	// Rule 4 of ADR 118: a token is spent when its entry is applied. The leader's check before the
	// proposal does not see the entries that are still in flight.
	if st.checkJoin(n, c.TokenID, timeOf(st.now)) != nil {
		return reply{}
	}
	a, _ := st.token(c.TokenID)
	a.Node = n
	st.putAdmission(a)
	return reply{}
}

// AddReplaceSecrets appends a command that replaces the secrets that removed nodes know. exposedAt is
// the result of [FSM.SecretsExposedAt]. The command has no effect if another node has been removed since,
// because that node may have seen this command, too.
func (b *Batch) AddReplaceSecrets(exposedAt uint64, ticketKey string) {
	b.addNodeCommand(&replaceSecretsCmd{exposedAt, ticketKey}, ticketKey)
}

type replaceSecretsCmd struct {
	ExposedAt uint64
	TicketKey string `log:"secret"`
}

func (c *replaceSecretsCmd) apply(st *state, _ origin) reply {
	if st.exposedAt == 0 || st.exposedAt != c.ExposedAt {
		return reply{}
	}
	st.exposedAt = 0
	st.ticketKey = c.TicketKey
	st.exposeCertificates()
	return reply{}
}
