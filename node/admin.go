package node

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// adminRequest is the body of an administrator's call that only the leader can carry out.
type adminRequest struct {
	Name      string `json:"name"`      // the node to remove or to make the leader; "" picks any successor
	Forwarded bool   `json:"forwarded"` // a follower has forwarded the call, so it must not be forwarded again

	Erasure fsm.Erasure `json:"erasure,omitzero"`
}

// HandOver transfers leadership to the named node, or to the voter with the longest log if name is
// "". It may be called on any node, and returns once the new leader is known.
func (n *Node) HandOver(ctx context.Context, name string) error {
	return n.runOnLeader(ctx, callTransfer, adminRequest{Name: name})
}

// Remove removes a node from the cluster for good, and revokes the certificates issued for its name
// so far. The node must not be started again with its data, but the name may rejoin with an empty
// data directory and a new certificate (see docs/adr/0006). If the node is the leader, it first
// transfers leadership. The removal is refused unless a majority of the remaining voters is reachable.
func (n *Node) Remove(ctx context.Context, name string) error {
	n.keepConnected(name, duringRemoval)
	defer n.keepConnected(name, 0) // until then, the response may come through the removed node, if that was the leader
	return n.runOnLeader(ctx, callRemove, adminRequest{Name: name})
}

// runOnLeader carries out a request if this node is the leader, and otherwise forwards it to the
// leader. While no leader is known, it retries for as long as an election may take.
func (n *Node) runOnLeader(ctx context.Context, method string, a adminRequest) error {
	election, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	for {
		err := n.tryOnLeader(ctx, method, a)
		if a.Forwarded || parley.CodeOf(err) != parley.CodeNotLeader || !pause.For(election, tick/4) {
			return err
		}
	}
}

func (n *Node) tryOnLeader(ctx context.Context, method string, a adminRequest) error {
	l := n.leader.Load()
	switch {
	case l.Self && method == callRemove:
		return n.remove(ctx, a.Name)
	case l.Self && method == callUpgrade:
		return n.upgrade(ctx, n.identifyAll(ctx, serverNames(n.servers())), 0)
	case l.Self && method == callErase:
		return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddErase(a.Erasure) })
	case l.Self:
		return n.handOver(ctx, a.Name)
	case l.ID == "" || a.Forwarded:
		return n.notLeader()
	}
	a.Forwarded = true
	body, err := json.Marshal(a)
	if err == nil {
		_, err = n.cfg.Network.Peer(l.ID).Call(ctx, method, body)
	}
	return err
}

func (n *Node) handleAdmin(ctx context.Context, from, method string, body []byte) error {
	var a adminRequest
	if err := json.Unmarshal(body, &a); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
	}
	return n.runOnLeader(ctx, method, a)
}

// handOver is the leader's side of HandOver.
func (n *Node) handOver(ctx context.Context, name string) error {
	if name == "" {
		if len(n.servers()) == 1 {
			return parley.Errorf(parley.CodeBadRequest, "%s is the only node: no other node can lead", n.cfg.Name).
				WithReason(parley.ReasonMajorityAtRisk)
		}
		return n.Transfer(ctx)
	}
	successor, ok := n.findServer(name)
	switch {
	case !ok:
		return n.noSuchNode(name)
	case successor.ID == n.server:
		return nil
	case successor.Suffrage != raft.Voter:
		return parley.Errorf(parley.CodeBadRequest, "%s has no vote yet, because it has not caught up", name).
			WithReason(parley.ReasonNodeNotReady)
	}
	var err error
	for range handOverTries {
		id, unreachable := n.identify(ctx, name)
		switch {
		case unreachable != nil || id.Server != string(successor.ID):
			return parley.Errorf(parley.CodeBadRequest, "%s does not answer: start it first", name).
				WithReason(parley.ReasonNodeNotReady)
		case id.Draining:
			return parley.Errorf(parley.CodeBadRequest, "%s is drained: restart it first", name).
				WithReason(parley.ReasonNodeNotReady)
		case id.Last < n.failedTransfers.minIndex(n.raft.CurrentTerm(), successor.ID):
			return parley.Errorf(parley.CodeBadRequest, "%s has not caught up: try again later", name).
				WithReason(parley.ReasonNodeNotReady)
		}
		if err = n.transferTo(ctx, successor); err == nil {
			return n.waitForSuccessor(ctx)
		}
		if !pause.For(ctx, n.cfg.HeartbeatTimeout) || n.raft.State() != raft.Leader {
			break
		}
	}
	if n.raft.State() != raft.Leader && n.waitForSuccessor(ctx) == nil && n.leader.Load().ID == name {
		return nil // the successor did win, but only after Raft had given up
	}
	return parley.Errorf(parley.CodeInterrupted, "cannot transfer leadership to %s: %v", name, err)
}

// handOverTries is how often a leadership transfer is attempted. Raft gives the successor only one
// election timeout, which can be too short for a busy node.
const handOverTries = 3

// remove is the leader's side of Remove.
func (n *Node) remove(ctx context.Context, name string) error {
	removed, ok := n.findServer(name)
	if !ok {
		return n.noSuchNode(name)
	}
	if err := n.checkQuorumWithout(ctx, removed); err != nil {
		return err
	}
	// Check now that no file would be lost, because revoking the certificates cannot be undone.
	if _, err := n.files.CheckVoters(ctx, removed.ID, false); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "cannot remove %s: %s", name, parley.Refusal(err).Detail).
			WithReason(parley.ReasonFilesNotReplicated)
	}
	if removed.ID == n.server {
		if err := n.Transfer(ctx); err != nil {
			return parley.Errorf(parley.CodeInterrupted, "%s leads, and cannot transfer leadership: %v", name, err)
		}
		return n.runOnLeader(ctx, callRemove, adminRequest{Name: name})
	}
	// Record the revocation before Raft's configuration changes. If that change then fails,
	// finishRemovals finds the record and completes the removal.
	n.keepConnected(name, duringRemoval)
	if err := n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddBarNode(name, string(removed.ID), rand.Text()) }); err != nil {
		n.keepConnected(name, 0)
		return err
	}
	return n.removeServer(ctx, removed)
}

// departure is the grace period of a node that is being removed. Its certificates stay valid until
// then, so that it can learn of its removal. Meanwhile, no node can join under its name.
type departure struct {
	name  string
	until time.Time
}

// duringRemoval is the grace period while a removal is in progress. It is longer than any removal takes.
const duringRemoval = time.Hour

// keepConnected puts off revoking the certificates of a node that is being removed until d from now.
func (n *Node) keepConnected(name string, d time.Duration) {
	n.departure.Store(&departure{name, time.Now().Add(d)})
}

// removeServer takes a server out of Raft's configuration, and tells that server about it.
func (n *Node) removeServer(ctx context.Context, removed raft.Server) error {
	name := string(removed.Address)
	n.keepConnected(name, duringRemoval)
	defer n.keepConnected(name, n.roundTimeout()) // the removed node may still be waiting for a response
	index, err := n.changeVoters(ctx, removed, false)
	if err != nil {
		return err
	}
	if err := n.sendRemoval(ctx, removed, index); err != nil {
		n.log.Warn(name+" does not know that it has been removed: stop it", "error", err)
	}
	return nil
}

// sendRemoval replicates the log to a removed node up to index, the committed entry that removes it.
// Raft itself stops replicating to the node as soon as the leader has appended that entry, and a
// node that never receives it would keep starting elections. The requests are those that this
// node's Raft would have sent as the leader of the entry's term.
func (n *Node) sendRemoval(ctx context.Context, removed raft.Server, index uint64) error {
	var last raft.Log
	if err := n.entries.GetLog(index, &last); err != nil {
		return err
	}
	from := index
	for ctx.Err() == nil {
		req, err := n.entriesFrom(from, index)
		if err != nil {
			return err
		}
		req.Term = last.Term
		var resp raft.AppendEntriesResponse
		if err := n.link.AppendEntries(removed.ID, removed.Address, &req, &resp); err != nil {
			return err
		}
		sent := from + uint64(len(req.Entries)) - 1
		switch {
		case resp.Term > last.Term:
			return fmt.Errorf("it is already in term %d, the removal is of term %d", resp.Term, last.Term)
		case resp.Success && sent == index:
			return nil
		case resp.Success:
			from = sent + 1
		case from == 1:
			return fmt.Errorf("it refuses the log from its beginning")
		default:
			from = min(from-1, resp.LastLog+1)
		}
	}
	return context.Cause(ctx)
}

// entriesFrom builds an AppendEntries request with the committed entries in [from, to], or with as
// many of them as one request may carry.
func (n *Node) entriesFrom(from, to uint64) (req raft.AppendEntriesRequest, err error) {
	req = raft.AppendEntriesRequest{
		RPCHeader:         n.rpcHeader(),
		LeaderCommitIndex: to,
	}
	req.PrevLogEntry = from - 1
	if from > 1 {
		var prev raft.Log
		if err := n.entries.GetLog(from-1, &prev); err != nil {
			return req, fmt.Errorf("log entry %d: %w", from-1, err)
		}
		req.PrevLogTerm = prev.Term
	}
	for i := from; i <= min(to, from+maxAppendEntries-1); i++ {
		var entry raft.Log
		if err := n.entries.GetLog(i, &entry); err != nil {
			return req, fmt.Errorf("log entry %d: %w", i, err)
		}
		req.Entries = append(req.Entries, &entry)
	}
	return req, nil
}

// rpcHeader returns the header that this node's Raft puts on its requests.
func (n *Node) rpcHeader() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.server), Addr: []byte(n.cfg.Name)}
}

// checkQuorumWithout returns an error unless a majority of the voters that remain after a removal
// is reachable. Without them, the removal could not be committed.
func (n *Node) checkQuorumWithout(ctx context.Context, removed raft.Server) error {
	if removed.Suffrage != raft.Voter {
		return nil
	}
	var stay, missing []string
	for _, s := range n.servers() {
		if s.Suffrage == raft.Voter && s.ID != removed.ID {
			stay = append(stay, string(s.Address))
		}
	}
	if len(stay) == 0 {
		return parley.Errorf(parley.CodeBadRequest, "cannot remove %s: it is the last voter", removed.Address).
			WithReason(parley.ReasonMajorityAtRisk)
	}
	identities := n.identifyAll(ctx, stay)
	for _, name := range stay {
		s, _ := n.findServer(name)
		if id, ok := identities[name]; !ok || id.Server != string(s.ID) {
			missing = append(missing, name)
		}
	}
	if need := len(stay)/2 + 1; len(stay)-len(missing) < need {
		return parley.Errorf(parley.CodeBadRequest,
			"cannot remove %s: %d of the %d other voters must be reachable (unreachable: %v); start or remove those first",
			removed.Address, need, len(stay), missing).WithReason(parley.ReasonMajorityAtRisk)
	}
	return nil
}

// PrepareStop marks this node as drained, which the other nodes see in its identity. Unless force is
// set, it is refused if the other nodes would have no majority without this one.
func (n *Node) PrepareStop(ctx context.Context, force bool) error {
	// Set the mark before checking, so that two nodes that drain at once see each other.
	before := n.draining.Swap(true)
	if !force {
		if err := n.checkCanStop(ctx); err != nil {
			n.draining.Store(before)
			return err
		}
	}
	return nil
}

// checkCanStop returns an error unless a majority of the voters, not counting this node, is
// reachable, up to date and not drained.
func (n *Node) checkCanStop(ctx context.Context) error {
	servers := n.servers()
	identities := n.identifyAll(ctx, serverNames(servers))
	voters, remain := 0, 0
	var missing []string
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		id, ok := identities[string(s.Address)]
		switch {
		case s.ID == n.server:
		case !ok || id.Server != string(s.ID):
			missing = append(missing, string(s.Address)+" does not answer")
		case id.Draining:
			missing = append(missing, string(s.Address)+" is drained")
		case id.Last+lagAlarm < n.raft.CommitIndex():
			missing = append(missing, string(s.Address)+" has not caught up")
		default:
			remain++
		}
	}
	if need := voters/2 + 1; remain < need {
		why := ""
		if len(missing) > 0 {
			why = " (" + strings.Join(missing, ", ") + ")"
		}
		return parley.Errorf(parley.CodeBadRequest, "without %s, the cluster would have no majority: "+
			"%d of %d voters are needed, %d would remain%s; use --force to drain it anyway",
			n.cfg.Name, need, voters, remain, why).WithReason(parley.ReasonMajorityAtRisk)
	}
	return nil
}

// findServer finds a node by name in Raft's configuration.
func (n *Node) findServer(name string) (raft.Server, bool) {
	servers := n.servers()
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.Address) == name })
	if i < 0 {
		return raft.Server{}, false
	}
	return servers[i], true
}

// noSuchNode returns the error for a node name that is not in the cluster.
func (n *Node) noSuchNode(name string) error {
	return parley.Errorf(parley.CodeBadRequest, "no node is named %.80q; the nodes are %v",
		name, sorted(serverNames(n.servers()))).WithReason(parley.ReasonNoSuchNode)
}

// serverNames returns the node names of servers. Parley uses a node's name as its Raft address.
func serverNames(servers []raft.Server) (serverNames []string) {
	for _, s := range servers {
		serverNames = append(serverNames, string(s.Address))
	}
	return serverNames
}
