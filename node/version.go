package node

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// upgradeAfter is how long all nodes must have been running a newer binary before the leader
// upgrades the version of the state. Until then, any node can be rolled back.
const upgradeAfter = time.Hour

// Upgrade raises the version of the state to the newest that all nodes support, and returns it.
// After that, no node can be rolled back to an older binary. Without a call to Upgrade, the leader
// does the same after an hour.
func (n *Node) Upgrade(ctx context.Context) (version uint64, err error) {
	if err := n.runOnLeader(ctx, callUpgrade, adminRequest{}); err != nil {
		return 0, err
	}
	if err := n.waitReadIndex(ctx, true); err != nil {
		return 0, err
	}
	return n.fsm.Version(), nil
}

// upgrade raises the version of the state if all nodes support a newer one, and have been up for at
// least running. This node must be the leader.
func (n *Node) upgrade(ctx context.Context, identities map[string]identity, running time.Duration) error {
	now := n.fsm.Version()
	version, err := nextVersion(now, n.servers(), identities, running)
	if err != nil || version == now {
		return err
	}
	n.log.Info("raising the version of the state; older binaries cannot be used any more", "version", version)
	return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddSetVersion(version) })
}

// nextVersion returns the newest version of the state that all servers support, including learners.
// Each must have been up for at least running. If some server supports more than the current version
// now, but the state cannot be upgraded, the error says why.
func nextVersion(
	now uint64, servers []raft.Server, identities map[string]identity, running time.Duration,
) (version uint64, err error) {
	version = now
	for _, id := range identities {
		version = max(version, id.MaxVersion)
	}
	for ; version > now; version-- {
		if err = checkSupport(version, servers, identities, running); err == nil {
			break
		}
	}
	return version, err
}

// checkSupport returns an error unless every server is reachable, supports the version, and has been
// up for at least running.
func checkSupport(version uint64, servers []raft.Server, identities map[string]identity, running time.Duration) error {
	for _, s := range servers {
		id, ok := identities[string(s.Address)]
		switch {
		case !ok || id.Server != string(s.ID):
			return parley.Errorf(parley.CodeUnsupported, "%s does not answer: start it, or remove it from the cluster", s.Address).
				WithReason(parley.ReasonUpgradePending)
		case id.MaxVersion < version:
			return errOlderBinary(id.Node)
		case id.Uptime < running:
			return parley.Errorf(parley.CodeUnsupported, "%s has run its binary for less than %v", s.Address, running).
				WithReason(parley.ReasonUpgradePending)
		}
	}
	return nil
}

func errOlderBinary(m parley.Node) *parley.Error {
	return parley.Errorf(parley.CodeUnsupported, "%s runs an older version, %s: upgrade all nodes", m.ID, m.BinaryVersion).
		WithReason(parley.ReasonUpgradePending)
}

// requireVersion returns an error if the state has not been upgraded to the given version yet.
func (n *Node) requireVersion(version uint64) *parley.Error {
	if version <= n.fsm.Version() {
		return nil
	}
	for _, m := range n.fsm.Nodes() {
		if m.MaxVersion < version {
			return errOlderBinary(m)
		}
	}
	return parley.Errorf(parley.CodeUnsupported,
		"the cluster can do this %v after the upgrade of its last node, or after 'parley admin upgrade'", upgradeAfter).
		WithReason(parley.ReasonUpgradePending)
}
