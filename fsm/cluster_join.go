package fsm

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/codec"
	"github.com/parley-chat/parley/internal/trust"
)

// joinMeta is the checkpoint's record of which keys may join the cluster. Its slices are
// copy-on-write, because a checkpoint may still be writing the old ones. See docs/adr/0118.
type joinMeta struct {
	Admissions  []Admission `cbor:",omitempty"` // at most one for each name
	RemovedKeys []string    `cbor:",omitempty"` // the IDs of all keys that have left the configuration
	ExposedAt   uint64      // the index of the latest removal, until the secrets are replaced; otherwise 0
}

// Admission is the right to join under one name. It stays while its node is a member, so that the node
// can repeat its request.
type Admission struct {
	trust.Node                 // Key and Addr are "" until a node has used it
	trust.Credential           // of the token; zero if the node has used the join secret
	Expires          time.Time // of the token
}

// MaxAdmissions is the maximum number of names that have a token, used or not.
const MaxAdmissions = 64

// joinRecord loads the joinMeta from a checkpoint, and reports whether it is well-formed.
func (c *contents) joinRecord(payload string) bool {
	if !decodeRecord(payload, &c.joinMeta) {
		return false
	}
	isTooLong := func(a Admission) bool { return !allFit(maxNodeText, a.Name, a.Key, a.Addr, a.TokenID, a.Secret) }
	return !slices.ContainsFunc(c.Admissions, isTooLong) && allFit(maxNodeText, c.RemovedKeys...)
}

// withoutAdmissions returns m without the admissions, which hold the secrets of join tokens.
func withoutAdmissions(m joinMeta) joinMeta {
	m.Admissions = nil
	return m
}

// deleteAdmissions deletes the admissions that match.
func (m *joinMeta) deleteAdmissions(match func(Admission) bool) {
	m.Admissions = slices.DeleteFunc(slices.Clone(m.Admissions), match)
}

// putAdmission adds an admission, or replaces that of the same name.
func (m *joinMeta) putAdmission(a Admission) {
	m.deleteAdmissions(func(old Admission) bool { return old.Name == a.Name })
	m.Admissions = append(m.Admissions, a)
}

// findAdmission returns the first admission that matches.
func (m *joinMeta) findAdmission(match func(Admission) bool) (Admission, bool) {
	if i := slices.IndexFunc(m.Admissions, match); i >= 0 {
		return m.Admissions[i], true
	}
	return Admission{}, false
}

// token returns the admission of a token.
func (m *joinMeta) token(id string) (Admission, bool) {
	return m.findAdmission(func(a Admission) bool { return id != "" && a.TokenID == id })
}

// The reasons why a node may not join; see [FSM.CheckJoin].
var (
	ErrKeyRemoved   = errors.New("this key has been removed from the cluster")
	ErrTokenUnknown = errors.New("the token has been replaced or deleted")
	ErrTokenUsed    = errors.New("another machine has used the token")
	ErrTokenExpired = errors.New("the token has expired")
)

// checkJoin returns an error unless a node may join at the given time. tokenID is "" if the node has
// proved the join secret.
func (m *joinMeta) checkJoin(n trust.Node, tokenID string, now time.Time) error {
	a, ok := m.token(tokenID)
	switch {
	case slices.Contains(m.RemovedKeys, n.Key):
		return ErrKeyRemoved
	case tokenID == "":
		return nil
	case !ok || a.Name != n.Name:
		return ErrTokenUnknown
	case a.Key != "" && a.Key != n.Key:
		return ErrTokenUsed
	case now.After(a.Expires):
		return ErrTokenExpired
	}
	return nil
}

// servers returns the servers of the applied configuration.
func (m *raftMeta) servers() []raft.Server {
	if m.conf == "" {
		return nil
	}
	return raft.DecodeConfiguration([]byte(m.conf)).Servers
}

func hasKey(servers []raft.Server, key string) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == key })
}

// isOutsider reports whether a command names a node that is not in the configuration. That happens if it was
// in flight during the node's removal.
func (m *raftMeta) isOutsider(node string) bool {
	return node != "" && !slices.ContainsFunc(m.servers(), func(s raft.Server) bool { return string(s.Address) == node })
}

// applyConfiguration applies the configuration entry at index. What follows from a removal happens in
// the same step, so it does not depend on the leader that made it.
func (st *state) applyConfiguration(index uint64, conf string) {
	before := st.servers()
	st.confIndex, st.conf = index, conf
	st.nodesChanged = index
	remaining := st.servers()
	for _, s := range before {
		if hasKey(remaining, string(s.ID)) {
			continue
		}
		st.RemovedKeys = append(slices.Clip(st.RemovedKeys), string(s.ID))
		st.ExposedAt = index
		st.dropLinks(func(l link) bool { return l.Node == string(s.Address) })
		// Rule 5 of ADR 118: a removal deletes all tokens but those that remaining nodes have used. The
		// removed node knows them all, and may have spent one on a key that is not a member yet.
		st.deleteAdmissions(func(a Admission) bool { return !hasKey(remaining, a.Key) })
	}
}

// TrustedNodes returns the nodes of the applied configuration. The address of one that has
// neither joined nor announced itself, as in a new cluster, is "".
func (f *FSM) TrustedNodes() (list trust.List, confIndex uint64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	list.Index = st.nodesChanged
	for _, s := range st.servers() {
		n := trust.Node{Name: string(s.Address), Key: string(s.ID)}
		if announced := st.nodes[n.Name]; announced.Server == n.Key {
			n.Addr = announced.Peer
		} else if a, ok := st.findAdmission(func(a Admission) bool { return a.Key == n.Key }); ok {
			n.Addr = a.Addr
		}
		list.Nodes = append(list.Nodes, n)
	}
	return list, st.confIndex
}

// NodesChanged returns the Index of the list that [FSM.TrustedNodes] would return. It is cheap.
func (f *FSM) NodesChanged() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.nodesChanged
}

// Token returns the admission of the token with an ID.
func (f *FSM) Token(id string) (Admission, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.token(id)
}

// CheckJoin returns ErrKeyRemoved, ErrTokenUnknown, ErrTokenUsed or ErrTokenExpired if [Batch.AddAdmit]
// would have no effect at the given time.
func (f *FSM) CheckJoin(n trust.Node, tokenID string, now time.Time) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.checkJoin(n, tokenID, now)
}

// Admitted reports whether a node has an admission for its name and key. That holds for as long as
// the configuration is the one at confIndex, or until its token is replaced.
func (f *FSM) Admitted(n trust.Node) (confIndex uint64, ok bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	_, ok = f.st.findAdmission(func(a Admission) bool { return a.Name == n.Name && a.Key == n.Key })
	return f.st.confIndex, ok
}

// SecretsExposedAt returns the log index of the latest removal or recovery, if the cluster still has the
// secrets that the removed nodes know. Otherwise it returns 0. See [Batch.AddReplaceSecrets].
func (f *FSM) SecretsExposedAt() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.ExposedAt
}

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
	if st.ExposedAt != 0 {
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
	if len(st.Admissions) >= MaxAdmissions {
		return reply{}
	}
	st.putAdmission(Admission{
		Node:       trust.Node{Name: c.Name},
		Credential: trust.Credential{TokenID: c.TokenID, Secret: c.Secret},
		Expires:    codec.ClampTime(c.Expires),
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
	if st.ExposedAt == 0 || st.ExposedAt != c.ExposedAt {
		return reply{}
	}
	st.ExposedAt = 0
	st.putTicketKey(c.TicketKey)
	st.exposeCertificates()
	return reply{}
}
