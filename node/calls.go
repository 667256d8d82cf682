package node

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/node/files"
	"github.com/parley-chat/parley/node/internal/store"
)

// The methods of calls between nodes, each with its request → response. Structs are sent as JSON. Terms
// and indexes on their own are eight big-endian bytes each.
const (
	callIdentify   = "identify"    // nothing → identity
	callAnnounce   = "announce"    // parley.Node → nothing; forwarded to the leader
	callAdmit      = "admit"       // admitRequest → joinAnswer; leader only
	callAddToken   = "add-token"   // adminRequest → nothing; forwarded to the leader
	callTransfer   = "transfer"    // adminRequest → nothing; forwarded to the leader
	callRemove     = "remove"      // adminRequest → nothing; forwarded to the leader
	callUpgrade    = "upgrade"     // adminRequest → nothing; forwarded to the leader
	callErase      = "erase"       // adminRequest → nothing; forwarded to the leader
	callRevoke     = "revoke"      // adminRequest → nothing; forwarded to the leader
	callCompact    = "compact"     // log index → Compaction
	callApplied    = "applied"     // log index → nothing, once that entry is applied for good
	callPresence   = "presence"    // presenceCall → presenceCall
	callTestDevice = "test-device" // parley.TestDevice → parley.Result; leader only
	callPush       = "push"        // see push.Sender.HandleCall; from the leader
	callReadIndex  = "readindex"   // termReport → read index; leader only
	callCommitted  = "committed"   // term and index of a commitNotice → nothing; from the leader
	callTerm       = "term"        // nothing → termReport
	callPing       = "ping"        // nothing → health.Report
	callSilence    = "silence"     // the leader's name → silenceReport; between followers
)

// identity is a node's report of its own status. Any node can give it, even without a quorum.
type identity struct {
	parley.Node
	Keys   []string `json:"keys"`   // the IDs of the keys that it has stored as trusted
	Leader string   `json:"leader"` // the name of the leader, as far as it knows
	Last   uint64   `json:"last"`   // the last index in its log
	Commit uint64   `json:"commit"` // the last index that it knows to be committed

	LastEntry store.EntryID `json:"last_entry"` // its newest entry that may have been acknowledged to a client
	Committed store.EntryID `json:"committed"`  // the newest entry that it has applied

	ReachesLeader bool `json:"reaches_leader,omitempty"` // it leads, or has a connection to the leader

	Uptime time.Duration `json:"uptime"`

	Flush time.Duration `json:"flush"` // the average latency of its fsyncs; 0 if unknown

	MissingFiles files.Amount `json:"missing_files,omitzero"` // attachments that it has yet to copy

	RoundTrips map[string]time.Duration `json:"round_trips,omitempty"` // to the other nodes, by name
	Unheard    map[string]time.Duration `json:"unheard,omitempty"`     // since their last answers to its pings, by name

	MayVote  bool `json:"may_vote,omitempty"`  // its voteGuard has finished the check at startup
	Draining bool `json:"draining,omitempty"`  // it is about to stop, and should not become the leader
	DiskFull bool `json:"disk_full,omitempty"` // its disk is full or nearly full
	Public   bool `json:"public,omitempty"`    // clients on other machines can reach it

	Warnings []warning `json:"warnings,omitempty"` // its problems that need an operator's attention
}

// HandleCall serves a [Peer].Call. from is the name of the calling node.
func (n *Node) HandleCall(ctx context.Context, from, method string, body []byte) ([]byte, error) {
	if n.stopping.Load() {
		return nil, errStopping
	}
	switch method {
	case callReadIndex:
		return n.handleReadIndex(ctx, body)
	case callCommitted:
		return nil, n.noticesIn.handle(from, body)
	case callTerm:
		return n.reportTerm(), nil
	case callPing:
		return json.Marshal(n.health.Report())
	case callSilence:
		return n.handleSilence(ctx, string(body))
	case callApplied:
		return nil, n.handleApplied(ctx, body)
	case callCompact:
		return n.handleCompact(ctx, body)
	case callIdentify:
		return json.Marshal(n.identity())
	case callPresence:
		var c presenceCall
		if err := json.Unmarshal(body, &c); err != nil {
			return nil, parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
		}
		return json.Marshal(n.handlePresence(c))
	case callTestDevice:
		var q parley.TestDevice
		if err := json.Unmarshal(body, &q); err != nil {
			return nil, parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
		}
		r, err := n.handleTestDevice(ctx, q)
		if err != nil {
			return nil, err
		}
		return json.Marshal(r)
	case callPush:
		return n.push.HandleCall(ctx, body)
	case callAnnounce:
		return nil, n.handleAnnounce(ctx, from, body)
	case callAdmit:
		var a admitRequest
		if err := json.Unmarshal(body, &a); err != nil {
			return nil, parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
		}
		return json.Marshal(newJoinAnswer(n.admit(ctx, a)))
	case callTransfer, callRemove, callUpgrade, callErase, callRevoke, callAddToken:
		return nil, n.handleAdmin(ctx, from, method, body)
	}
	return nil, parley.Errorf(parley.CodeUnsupported, "call %q", method)
}

func (n *Node) identity() identity {
	l := n.leader.Load()
	id := identity{
		Node:         n.nodeInfo(),
		Leader:       l.ID,
		Last:         n.raft.LastIndex(),
		Commit:       n.raft.CommitIndex(),
		Uptime:       time.Since(n.started),
		Flush:        n.flushes.get(),
		MayVote:      n.voteGuard.isOpen(),
		Draining:     n.draining.Load(),
		DiskFull:     n.diskFull.Load(),
		Public:       n.cfg.Public,
		Warnings:     n.warnings(),
		MissingFiles: n.files.Health().Lacking,
		RoundTrips:   n.roundTrips.all(),
		Unheard:      n.health.Unheard(),
	}
	id.Term = n.raft.CurrentTerm()
	id.Applied = n.fsm.Applied()
	id.Reachable = true
	id.Sick = sicknesses[n.health.Verdict().Sick].reason
	id.ReachesLeader = n.reachesLeader()
	id.Version = n.fsm.Version()
	id.LastEntry = n.store.EntryID(id.Last)
	id.Committed = n.store.Committed()
	for _, m := range n.trusted().Nodes {
		id.Keys = append(id.Keys, m.Key)
	}
	suffrage := raft.Nonvoter
	for _, s := range n.servers() {
		if s.ID == n.server {
			suffrage = s.Suffrage
		}
	}
	switch n.raft.State() {
	case raft.Leader:
		id.Role = parley.RoleLeader
		if id.Committed.Term == n.raft.CurrentTerm() { // the leader's uncommitted entries have not been acknowledged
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

// identify asks a node, which may be this one, for its status report.
func (n *Node) identify(ctx context.Context, name string) (identity, error) {
	return n.identifyWithin(ctx, name, n.roundTimeout())
}

func (n *Node) identifyWithin(ctx context.Context, name string, timeout time.Duration) (id identity, err error) {
	if name == n.cfg.Name {
		return n.identity(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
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

// identifyAll asks several nodes in parallel for their status reports. Nodes that do not answer in
// time are missing from the result.
func (n *Node) identifyAll(ctx context.Context, names []string) map[string]identity {
	return n.identifyAllWithin(ctx, names, n.roundTimeout())
}

func (n *Node) identifyAllWithin(ctx context.Context, names []string, timeout time.Duration) map[string]identity {
	type answer struct {
		name string
		id   identity
		err  error
	}
	ch := make(chan answer, len(names))
	for _, name := range names {
		go func() { // cannot leak: the call has a deadline, and ch has room for every answer
			id, err := n.identifyWithin(ctx, name, timeout)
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

// handleAnnounce stores a member's addresses and version in the replicated node table. A follower
// forwards the announcement if it comes from that member itself, so it takes at most two steps.
func (n *Node) handleAnnounce(ctx context.Context, from string, body []byte) error {
	var m parley.Node
	if err := json.Unmarshal(body, &m); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", callAnnounce, from, err)
	}
	if l := n.leader.Load(); !l.Self {
		if l.ID == "" || m.ID != from {
			return n.notLeader()
		}
		_, err := n.cfg.Network.Peer(l.ID).Call(ctx, callAnnounce, body)
		return err
	}
	for _, s := range n.servers() {
		if string(s.ID) == m.Server && string(s.Address) == m.ID {
			return n.storeNode(ctx, m)
		}
	}
	return parley.Errorf(parley.CodeBadRequest, "%s with server id %s is not a node of this cluster", m.ID, m.Server)
}

// status answers a [parley.Status] query with what each node reports about itself. For a node that
// does not answer, it falls back on the replicated node table.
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
		if _, ok := known[m.ID]; ok { // the table may still list a node that was just removed
			known[m.ID] = m
		}
	}
	names := slices.Sorted(maps.Keys(known))
	others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == n.cfg.Name })
	var identities map[string]identity
	err := fair.Suspend(ctx, func() error {
		identities = n.identifyAll(ctx, others)
		return ctx.Err()
	})
	if err != nil {
		return parley.Result{}, err
	}
	if slices.Contains(names, n.cfg.Name) {
		identities[n.cfg.Name] = n.identity()
	}
	r := parley.Result{Code: parley.CodeOK, Detail: n.formatWarnings(names, identities)}
	if n.removed() && !slices.Contains(names, n.cfg.Name) {
		// The others refuse this node, so the usual warnings would advise to recover a cluster that is well.
		r.Detail = n.cfg.Name + ": " + removedText
	}
	newest := uint64(0) // the highest term of any leader; a leader of an older term has been deposed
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
	r.RoundTrips = listRoundTrips(names, identities)
	r.Advice = adviseLeader(serverNames(n.voters()), identities)
	r.Sync = n.SyncStatus()
	return r, nil
}
