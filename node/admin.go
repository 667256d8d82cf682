package node

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/trust"
)

// adminRequest is the body of an administrator's call that only the leader can carry out.
type adminRequest struct {
	Name string `json:"name"` // the node to remove or to make the leader; "" picks any successor

	Erasure fsm.Erasure `json:"erasure,omitzero"`
	Token   trust.Token `json:"token,omitzero"`
}

// HandOver transfers leadership to the named node, or to the voter with the longest log if name is
// "". It may be called on any node, and returns once the new leader is known.
func (n *Node) HandOver(ctx context.Context, name string) error {
	return n.runOnLeader(ctx, callTransfer, adminRequest{Name: name})
}

// Removal is the outcome of [Node.Remove]. The names are sorted.
type Removal struct {
	Remaining []string // all nodes of the cluster; the removed one may have added some
	// Unaware are the remaining nodes that have not confirmed that they have stored the removal. Until they
	// have, they still trust the removed node's key, and its holder can take over the cluster through them.
	Unaware []string
}

// Remove removes a node from the cluster for good: its key is never trusted again, all unused join tokens
// are deleted, and the cluster replaces its secrets (see docs/adr/0118). The name can join again with an empty data
// directory. If the node is the leader, it first transfers leadership. The removal is refused unless a
// majority of the remaining voters is reachable.
func (n *Node) Remove(ctx context.Context, name string) (Removal, error) {
	err := n.runOnLeader(ctx, callRemove, adminRequest{Name: name})
	if parley.CodeOf(err) == parley.CodeNotLeader { // the transfer may have used up the time for retries
		err = n.runOnLeader(ctx, callRemove, adminRequest{Name: name})
	}
	if name == n.cfg.Name && parley.CodeOf(err) != parley.CodeBadRequest {
		return n.awaitOwnRemoval(ctx, err)
	}
	if err != nil {
		return Removal{}, err
	}
	for {
		unaware, err := n.Unapplied(ctx)
		if err == nil && n.fsm.SecretsExposedAt() == 0 {
			return Removal{n.trusted().Names(), unaware}, nil
		}
		if !pause.For(ctx, tick) {
			return Removal{}, parley.Errorf(parley.CodeNoQuorum, "%s is removed, but the cluster has not confirmed that it has "+
				"replaced its secrets; its next leader does that: check with 'parley status' that all nodes run", name)
		}
	}
}

// awaitOwnRemoval returns the outcome of this node's own removal. The leader closes its connections as
// it applies the removal, so the call may have failed with err. But each node that has stored the removal
// says so when it refuses this one.
func (n *Node) awaitOwnRemoval(ctx context.Context, err error) (Removal, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*n.roundTimeout())
	defer cancel()
	var r Removal
	for again := true; again; again = len(r.Unaware) > 0 && pause.For(ctx, tick/4) {
		r.Remaining = slices.DeleteFunc(n.trusted().Names(), func(name string) bool { return name == n.cfg.Name })
		r.Unaware = slices.DeleteFunc(slices.Clone(r.Remaining), n.hasRemovedThisNode)
	}
	if err != nil && len(r.Unaware) == len(r.Remaining) {
		return Removal{}, err
	}
	n.setReplaced(true)
	return r, nil
}

// runOnLeader carries out a request if this node is the leader, and otherwise forwards it to the
// leader. While no leader is known, it retries for as long as an election may take.
func (n *Node) runOnLeader(ctx context.Context, method string, a adminRequest) error {
	election, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	for {
		err := n.tryOnLeader(ctx, method, a)
		if parley.CodeOf(err) != parley.CodeNotLeader || !pause.For(election, tick/4) {
			return err
		}
	}
}

func (n *Node) tryOnLeader(ctx context.Context, method string, a adminRequest) error {
	l := n.leader.Load()
	if l.Self || l.ID == "" {
		return n.runAsLeader(ctx, method, a)
	}
	body, err := json.Marshal(a)
	if err == nil {
		_, err = n.cfg.Network.Peer(l.ID).Call(ctx, method, body)
	}
	return err
}

// runAsLeader carries out a request, or fails with CodeNotLeader.
func (n *Node) runAsLeader(ctx context.Context, method string, a adminRequest) error {
	switch {
	case !n.leader.Load().Self:
		return n.notLeader()
	case method == callRemove:
		return n.remove(ctx, a.Name)
	case method == callUpgrade:
		return n.upgrade(ctx, n.identifyAll(ctx, serverNames(n.servers())), 0)
	case method == callAddToken:
		return n.addToken(ctx, a.Token)
	case method == callErase:
		return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddErase(a.Erasure) })
	case method == callRevoke:
		return n.proposer.admin(ctx, (*fsm.Batch).AddRevokeDetachedFiles)
	}
	return n.handOver(ctx, a.Name)
}

// handleAdmin serves another node's request. It never forwards it: a removed node could otherwise get a
// token through a follower that is a moment late in storing the removal.
func (n *Node) handleAdmin(ctx context.Context, from, method string, body []byte) error {
	var a adminRequest
	if err := json.Unmarshal(body, &a); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "%s from %s: %v", method, from, err)
	}
	return n.runAsLeader(ctx, method, a)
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
		case id.Sick != "":
			return parley.Errorf(parley.CodeBadRequest, "%s is sick because %s: choose another node, or wait until it is well", name, id.Sick).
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
	// Check now that no file would be lost, before leadership is transferred for nothing.
	if _, err := n.files.CheckVoters(ctx, removed.ID, false); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "cannot remove %s: %s", name, parley.Refusal(err).Detail).
			WithReason(parley.ReasonFilesNotReplicated)
	}
	if removed.ID == n.server {
		if err := n.Transfer(ctx); err != nil {
			return parley.Errorf(parley.CodeInterrupted, "%s leads, and cannot transfer leadership: %v", name, err)
		}
		return n.notLeader() // the caller asks the new leader, because this node is about to lose its connections
	}
	return n.changeVoters(ctx, removed, false)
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
