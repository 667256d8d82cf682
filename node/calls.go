package node

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/files"
	"github.com/parley-chat/parley/node/internal/store"
)

// The calls between nodes. Bodies are JSON, except for two calls. callReadIndex sends nothing
// and returns eight bytes. callCommitted sends a term and an index of eight bytes each, and
// returns one byte if the entry has not arrived yet.
const (
	callIdentify  = "identify"  // → identity
	callAnnounce  = "announce"  // parley.Node → nothing; leader only
	callJoin      = "join"      // joinRequest → nothing; forwarded to the leader
	callTransfer  = "transfer"  // adminRequest → nothing; forwarded to the leader
	callRemove    = "remove"    // adminRequest → nothing; forwarded to the leader
	callUpgrade   = "upgrade"   // adminRequest → nothing; forwarded to the leader
	callErase     = "erase"     // adminRequest → nothing; forwarded to the leader
	callPresence  = "presence"  // presenceCall → presenceCall
	callReadIndex = "readindex" // leader only
	callCommitted = "committed" // from the leader
)

// identity is what a node reports about itself, with or without a quorum.
type identity struct {
	parley.Node
	Members []string          `json:"members"` // --members, sorted
	Servers map[string]string `json:"servers"` // name → server id in its Raft configuration; none: not in a cluster yet
	Leader  string            `json:"leader"`  // who leads, as far as it knows
	Last    uint64            `json:"last"`    // last index in its log
	Commit  uint64            `json:"commit"`  // last index it knows to be committed

	LastEntry store.EntryID `json:"last_entry"` // the last one that a client may have an answer to
	Committed store.EntryID `json:"committed"`  // the newest one that it has applied

	Uptime time.Duration `json:"running"` // since the start of its program

	Flush time.Duration `json:"flush"` // see flushes.expected; 0: not known

	MissingFiles files.Amount `json:"lacks,omitzero"`

	MayVote  bool `json:"votes,omitempty"`     // see ballot.open
	Draining bool `json:"retiring,omitempty"`  // it is going to stop
	DiskFull bool `json:"disk_full,omitempty"` // or nearly
	Public   bool `json:"public,omitempty"`    // clients on other machines can reach it

	Warnings []warning `json:"warnings,omitempty"` // what operators should know about it
}

// HandleCall answers a call from the node called from.
func (n *Node) HandleCall(ctx context.Context, from, method string, body []byte) ([]byte, error) {
	if n.stopping.Load() {
		return nil, errStopping
	}
	switch method {
	case callReadIndex:
		return n.handleReadIndex(ctx)
	case callCommitted:
		return n.handleCommitted(from, body)
	case callIdentify:
		return json.Marshal(n.identity())
	case callPresence:
		var c presenceCall
		if err := json.Unmarshal(body, &c); err != nil {
			return nil, parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
		}
		return json.Marshal(n.handlePresence(c))
	case callAnnounce:
		var m parley.Node
		if err := json.Unmarshal(body, &m); err != nil || m.ID != from {
			return nil, parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
		}
		return nil, n.handleAnnounce(ctx, m)
	case callJoin:
		var j joinRequest
		if err := json.Unmarshal(body, &j); err != nil || j.ID != from && !j.Forwarded {
			return nil, parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
		}
		return nil, n.handleJoin(ctx, j)
	case callTransfer, callRemove, callUpgrade, callErase:
		return nil, n.handleAdmin(ctx, from, method, body)
	}
	return nil, parley.Errorf(parley.CodeUnsupported, "call %q", method)
}

func (n *Node) identity() identity {
	l := n.leader.Load()
	id := identity{
		Node: n.nodeInfo(), Members: sorted(n.cfg.Members), Servers: make(map[string]string),
		Leader: l.ID, Last: n.raft.LastIndex(), Commit: n.raft.CommitIndex(), Uptime: time.Since(n.started),
		Flush: n.flushes.expected(time.Now()), MayVote: n.voteGuard.isOpen(), Draining: n.draining.Load(), DiskFull: n.diskFull.Load(), Public: n.cfg.Public,
		Warnings: n.warnings(), MissingFiles: n.files.Health().Lacking,
	}
	id.Term, id.Applied, id.Reachable = n.raft.CurrentTerm(), n.fsm.Applied(), true
	id.Version = n.fsm.Version()
	id.LastEntry, id.Committed = n.store.EntryID(id.Last), n.store.Committed()
	suffrage := raft.Nonvoter
	for _, s := range n.servers() {
		id.Servers[string(s.Address)] = string(s.ID)
		if s.ID == n.server {
			suffrage = s.Suffrage
		}
	}
	switch n.raft.State() {
	case raft.Leader:
		id.Role = parley.RoleLeader
		if id.Committed.Term == n.raft.CurrentTerm() { // nobody has an answer to what is not committed yet
			id.LastEntry = id.Committed
		}
	case raft.Candidate:
		id.Role = parley.RoleCandidate
	default:
		id.Role = parley.RoleFollower
		if suffrage != raft.Voter {
			id.Role = parley.RoleLearner
		}
	}
	return id
}

// identify asks another node for its identity.
func (n *Node) identify(ctx context.Context, name string) (id identity, err error) {
	if name == n.cfg.Name {
		return n.identity(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	b, err := n.cfg.Network.Peer(name).Call(ctx, callIdentify, nil)
	if err != nil {
		return id, err
	}
	if err := json.Unmarshal(b, &id); err != nil {
		return id, err
	}
	if id.ID != name {
		return id, parley.Errorf(parley.CodeInterrupted, "%s says that it is %q", name, id.ID)
	}
	return id, nil
}

// identifyAll asks several nodes at the same time. The result has only those that answer.
func (n *Node) identifyAll(ctx context.Context, names []string) map[string]identity {
	type answer struct {
		name string
		id   identity
		err  error
	}
	ch := make(chan answer, len(names))
	for _, name := range names {
		go func() { // ends with identify's deadline; ch has space for all
			id, err := n.identify(ctx, name)
			ch <- answer{name, id, err}
		}()
	}
	all := make(map[string]identity)
	for range names {
		if a := <-ch; a.err == nil {
			all[a.name] = a.id
		}
	}
	return all
}

// handleAnnounce stores a node's addresses in the table of nodes.
func (n *Node) handleAnnounce(ctx context.Context, m parley.Node) error {
	if !n.leader.Load().Self {
		return n.notLeader()
	}
	for _, s := range n.servers() {
		if string(s.ID) == m.Server && string(s.Address) == m.ID {
			return n.storeNode(ctx, m)
		}
	}
	return parley.Errorf(parley.CodeBadRequest, "%s with server id %s is not a node of this cluster", m.ID, m.Server)
}

// status combines what all nodes report. For a node that does not answer, it uses the table
// of nodes.
func (n *Node) status(ctx context.Context) (parley.Result, error) {
	known := make(map[string]parley.Node)
	servers := n.servers()
	for _, s := range servers {
		known[string(s.Address)] = parley.Node{ID: string(s.Address), Server: string(s.ID)}
	}
	if len(servers) == 0 { // no cluster yet
		for _, name := range n.cfg.Members {
			known[name] = parley.Node{ID: name}
		}
	}
	for _, m := range n.fsm.Nodes() {
		if _, ok := known[m.ID]; ok { // otherwise it was removed a moment ago
			known[m.ID] = m
		}
	}
	names := slices.Sorted(maps.Keys(known))
	identities := n.identifyAll(ctx, names)
	if err := ctx.Err(); err != nil {
		return parley.Result{}, err
	}
	r := parley.Result{Code: parley.CodeOK, Detail: n.formatWarnings(names, identities)}
	newest := uint64(0) // term of the newest leader; those of older terms no longer lead
	for _, id := range identities {
		if id.Role == parley.RoleLeader {
			newest = max(newest, id.Term)
		}
	}
	for _, name := range names {
		m := known[name]
		m.Role = parley.RoleUnknown
		if id, ok := identities[name]; ok {
			m = id.Node
			if m.Role == parley.RoleLeader && m.Term < newest {
				m.Role = parley.RoleUnknown
			}
		}
		r.Nodes = append(r.Nodes, m)
	}
	return r, nil
}
