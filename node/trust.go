package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/trust"
)

// Raft's configuration is the list of the keys that a node trusts. But a node needs that list to reach
// the log, so it keeps a copy in the file "nodes". Six rules keep every node able to reach every possible
// leader, and every removed key out (docs/adr/0118):
//
//  1. A node stores the list when it applies a committed configuration (storeNodes).
//  2. A learner gets its vote when all nodes have stored its key (storedKeys.lacking).
//  3. The answer to a join is the current list (listFor in admit.go).
//  4. A token is spent when its entry is applied (fsm/cluster_join.go).
//  5. A removal deletes all tokens but those that remaining nodes have used (fsm/cluster_join.go).
//  6. A voter also votes for a candidate that is no voter in its own log (internal/link/vote.go).

// trustedNodes is this node's copy of the file "nodes".
type trustedNodes struct {
	mu   sync.Mutex                 // held while the list changes
	list atomic.Pointer[trust.List] // set after the file and the network have it
	seen atomic.Uint64              // the index of the state's list at the last comparison
}

// bootstrapIndex is the log index of a cluster's first configuration.
const bootstrapIndex = 1

// trusted returns the nodes that this one trusts. The list is zero until it has formed or joined a cluster.
func (n *Node) trusted() trust.List {
	if list := n.nodes.list.Load(); list != nil {
		return *list
	}
	return trust.List{}
}

// loadNodes reads the list at startup, and brings it up to the state. The network gets only the result,
// because the process may have died between applying a removal and storing it.
func (n *Node) loadNodes() error {
	stored, err := n.dir.Nodes()
	if err != nil {
		return err
	}
	n.nodes.list.Store(&stored)
	if err := n.storeAppliedNodes(); err != nil {
		return err
	}
	var first raft.Log
	if n.trusted().Index == 0 && n.store.Log().GetLog(bootstrapIndex, &first) == nil {
		// The process died in the middle of bootstrap. Nobody else can have written another first entry.
		list := trust.List{Index: bootstrapIndex}
		for _, s := range raft.DecodeConfiguration(first.Data).Servers {
			list.Nodes = append(list.Nodes, trust.Node{Name: string(s.Address), Key: string(s.ID)})
		}
		return n.storeNodes(list)
	}
	n.cfg.Network.SetNodes(n.trusted())
	return nil
}

// storeAppliedNodes stores the list of the state, if its configuration or an address has changed. It is
// called after entries were applied and after a snapshot was restored.
func (n *Node) storeAppliedNodes() error {
	if n.fsm.NodesChanged() == n.nodes.seen.Load() {
		return nil
	}
	list, confIndex := n.fsm.TrustedNodes()
	stored := n.trusted()
	for i, m := range list.Nodes {
		if known, ok := stored.ByKey(m.Key); ok && m.Addr == "" {
			list.Nodes[i].Addr = known.Addr
		}
	}
	// An unchanged list is not written again, so that a node can start on a full disk.
	if confIndex > stored.Index || confIndex > 0 && !slices.Equal(list.Nodes, stored.Nodes) {
		if err := n.storeNodes(list); err != nil {
			return err
		}
	}
	n.nodes.seen.Store(list.Index)
	return nil
}

// storeNodes makes list the one that this node trusts, unless that is newer. When it returns, the
// connections with all other keys are closed. An error makes the node exit.
//
// Rule 1 of ADR 118: the list is that of a committed configuration, it is on disk before anybody relies on
// it, and a lower index never replaces a higher one. A new node that replays the log from its beginning
// would otherwise trust removed keys again, and forget its own leader.
func (n *Node) storeNodes(list trust.List) error {
	n.nodes.mu.Lock()
	defer n.nodes.mu.Unlock()
	stored := n.trusted()
	if list.Index < stored.Index {
		return nil
	}
	if list.Index == stored.Index && slices.Equal(list.Nodes, stored.Nodes) {
		return nil
	}
	if err := n.dir.SetNodes(list); err != nil {
		err = fmt.Errorf("storing the list of nodes: %w", err)
		n.fatal(err)
		return err
	}
	n.cfg.Network.SetNodes(list)
	n.nodes.list.Store(&list)
	return nil
}

// storedKeys has the keys that each server has reported as stored. A report stays true when the server
// stops answering, because a key leaves its list only by a removal.
type storedKeys map[raft.ServerID][]string

// record adds the reports of the nodes that have answered.
func (k storedKeys) record(identities map[string]identity) {
	for _, id := range identities {
		k[raft.ServerID(id.Server)] = id.Keys
	}
}

// lacking returns the names of the servers that have not confirmed that they have stored a learner's key.
//
// Rule 2 of ADR 118: a learner gets its vote only when there is none, also among the learners. As a voter
// it can become the only possible leader, and a node that does not know its key could never follow it.
func (k storedKeys) lacking(learner raft.ServerID, servers []raft.Server) (names []string) {
	for _, s := range servers {
		if !slices.Contains(k[s.ID], string(learner)) {
			names = append(names, string(s.Address))
		}
	}
	return sorted(names)
}

// removed reports whether this node was once in the cluster, and has since been removed or replaced.
func (n *Node) removed() bool {
	list := n.trusted()
	_, listed := list.ByKey(string(n.server))
	switch {
	case list.Index == 0:
		return false
	case !listed || n.contact.replaced.Load():
		return true
	}
	// Raft tries to send a node the entry that removes it. A node that has just joined is not in its own
	// configuration either, but it has not applied the log up to its list yet.
	return n.leader.Load().ID == "" && n.fsm.Applied() >= list.Index && !n.inCluster()
}

const removedText = "this node was removed or replaced: stop it; " +
	"to use the machine again, move its data directory away and let it join as a new node"

// checkReplaced finds out whether the others have removed or replaced this node. Their verdict stands, also
// across restarts and when they no longer answer, until this node has a leader and nobody repeats it.
func (n *Node) checkReplaced() {
	switch {
	case slices.ContainsFunc(n.trusted().Names(), n.hasRemovedThisNode): // Raft names the leader until it times out
		n.setReplaced(true)
	case n.leader.Load().ID != "":
		n.setReplaced(false)
	}
}

// hasRemovedThisNode reports whether the named node refuses this node's key because it has stored its removal.
// With an older list than this node's, it has merely not yet learned of this node's joining.
func (n *Node) hasRemovedThisNode(name string) bool {
	if name == n.cfg.Name {
		return false
	}
	refusal, ok := errors.AsType[*trust.UnknownKeyError](n.cfg.Network.Peer(name).Err())
	list := n.trusted()
	_, listed := list.ByKey(string(n.server)) // it is not if this node has applied its own removal
	return ok && (refusal.Index > list.Index || refusal.Index == list.Index && !listed)
}

// replaceSecrets has the cluster replace the secrets that a removed node knows, if that is still to do.
// The state remembers it, so it also happens if the leader that removed the node has died.
func (n *Node) replaceSecrets(ctx context.Context) error {
	exposedAt := n.fsm.SecretsExposedAt()
	// Until the list has the removal, the removed node is connected, and Raft may still send it entries.
	if exposedAt == 0 || n.trusted().Index < exposedAt {
		return nil
	}
	return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddReplaceSecrets(exposedAt, rand.Text()) })
}
