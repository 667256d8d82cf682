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

// adminRequest is a request that only the leader can carry out.
type adminRequest struct {
	Name      string `json:"name"`      // of a node; "": any
	Forwarded bool   `json:"passed_on"` // by a follower

	Erasure fsm.Erasure `json:"erasure,omitzero"`
}

// HandOver transfers leadership to a node, or to the voter with the longest log if name is "".
// Any node may lead before. It returns when a new leader is known.
func (n *Node) HandOver(ctx context.Context, name string) error {
	return n.runOnLeader(ctx, callTransfer, adminRequest{Name: name})
}

// Remove removes a node from the cluster permanently, and bars the certificates that the name had until
// now. The node must not be started again with its data. Its name may join again without data, and with
// a new certificate (see docs/adr/0006). A leader first transfers
// leadership. The removal is refused unless a majority of the remaining voters is reachable.
func (n *Node) Remove(ctx context.Context, name string) error {
	n.keepConnected(name, duringRemoval)
	defer n.keepConnected(name, 0) // the answer comes through the removed node if that one led
	return n.runOnLeader(ctx, callRemove, adminRequest{Name: name})
}

// runOnLeader carries out a request here, or sends it to the leader. While no leader is known, it
// retries for as long as an election may take.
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

func (n *Node) handOver(ctx context.Context, name string) error {
	if name == "" {
		if len(n.servers()) == 1 {
			return parley.Errorf(parley.CodeBadRequest, "%s is the only node: no other node can lead", n.cfg.Name)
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
		return parley.Errorf(parley.CodeBadRequest, "%s has no vote yet, because it has not caught up", name)
	}
	var err error
	for range handOverTries { // Raft gives the successor one election timeout, which can be too short for a busy node
		id, lost := n.identify(ctx, name)
		switch {
		case lost != nil || id.Server != string(successor.ID):
			return parley.Errorf(parley.CodeBadRequest, "%s does not answer: start it first", name)
		case id.Draining:
			return parley.Errorf(parley.CodeBadRequest, "%s is drained: restart it first", name)
		case id.Last < n.failedTransfers.minIndex(n.raft.CurrentTerm(), successor.ID): // see failedTransfers
			return parley.Errorf(parley.CodeBadRequest, "%s has not caught up: try again later", name)
		}
		if err = n.transferTo(ctx, successor); err == nil {
			return n.waitForSuccessor(ctx)
		}
		if !pause.For(ctx, n.cfg.HeartbeatTimeout) || n.raft.State() != raft.Leader {
			break
		}
	}
	if n.raft.State() != raft.Leader && n.waitForSuccessor(ctx) == nil && n.leader.Load().ID == name {
		return nil // the successor won after Raft's timeout
	}
	return parley.Errorf(parley.CodeInterrupted, "cannot transfer leadership to %s: %v", name, err)
}

const handOverTries = 3

func (n *Node) remove(ctx context.Context, name string) error {
	removed, ok := n.findServer(name)
	if !ok {
		return n.noSuchNode(name)
	}
	if err := n.checkQuorumWithout(ctx, removed); err != nil {
		return err
	}
	if _, err := n.files.CheckVoters(ctx, removed.ID, false); err != nil { // before the certificates are barred
		return parley.Errorf(parley.CodeBadRequest, "cannot remove %s: %s", name, parley.Refusal(err).Detail)
	}
	if removed.ID == n.server {
		if err := n.Transfer(ctx); err != nil {
			return parley.Errorf(parley.CodeInterrupted, "%s leads, and cannot transfer leadership: %v", name, err)
		}
		return n.runOnLeader(ctx, callRemove, adminRequest{Name: name})
	}
	// This comes first. If the removal then fails, finishRemovals repeats it.
	n.keepConnected(name, duringRemoval)
	if err := n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddBarNode(name, string(removed.ID), rand.Text()) }); err != nil {
		n.keepConnected(name, 0)
		return err
	}
	return n.removeServer(ctx, removed)
}

// departure is a node that is being removed. Its connections stay for a while, so that it hears of its removal.
// Meanwhile, no node can join under its name.
type departure struct {
	name  string
	until time.Time
}

const duringRemoval = time.Hour // longer than any removal

// keepConnected keeps the connections with a node that is being removed for some time.
func (n *Node) keepConnected(name string, d time.Duration) {
	n.departure.Store(&departure{name, time.Now().Add(d)})
}

// removeServer removes a server from the cluster, and tells it.
func (n *Node) removeServer(ctx context.Context, removed raft.Server) error {
	name := string(removed.Address)
	n.keepConnected(name, duringRemoval)
	defer n.keepConnected(name, n.roundTimeout()) // the removed node may wait for the answer
	index, err := n.changeVoters(ctx, removed, false)
	if err != nil {
		return err
	}
	if err := n.sendRemoval(ctx, removed, index); err != nil {
		n.log.Warn(name+" does not know that it has been removed: stop it", "error", err)
	}
	return nil
}

// sendRemoval sends a removed node the log up to the committed entry at index, which is its removal.
// Raft stops sending as soon as the leader's own log has that entry. A removed node that does not
// get the entry would campaign again and again. The message is the one that this node's Raft would
// have sent as the leader of that term.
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

// entriesFrom makes a message of committed log entries.
func (n *Node) entriesFrom(from, to uint64) (req raft.AppendEntriesRequest, err error) {
	req = raft.AppendEntriesRequest{
		RPCHeader:         raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.server), Addr: []byte(n.cfg.Name)},
		LeaderCommitIndex: to,
	}
	if req.PrevLogEntry = from - 1; from > 1 {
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

// checkQuorumWithout returns an error unless a majority of the remaining voters is reachable. They must
// agree to the removal.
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
		return parley.Errorf(parley.CodeBadRequest, "cannot remove %s: it is the last voter", removed.Address)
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
			removed.Address, need, len(stay), missing)
	}
	return nil
}

// PrepareStop tells the other nodes that this node is going to stop. It is refused unless the other
// nodes have a majority without this one, or if force is set.
func (n *Node) PrepareStop(ctx context.Context, force bool) error {
	before := n.draining.Swap(true) // first, because another node can ask at the same time
	if !force {
		if err := n.checkCanStop(ctx); err != nil {
			n.draining.Store(before)
			return err
		}
	}
	return nil
}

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
		return parley.Errorf(parley.CodeBadRequest, "without %s, the cluster would have no majority: %d of %d voters are needed, %d would remain%s; use --force to drain it anyway",
			n.cfg.Name, need, voters, remain, why)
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

// noSuchNode returns the error for an unknown name.
func (n *Node) noSuchNode(name string) error {
	return parley.Errorf(parley.CodeBadRequest, "no node is named %.80q; the nodes are %s", name, fmt.Sprint(sorted(serverNames(n.servers()))))
}

func serverNames(servers []raft.Server) (serverNames []string) {
	for _, s := range servers {
		serverNames = append(serverNames, string(s.Address))
	}
	return serverNames
}
