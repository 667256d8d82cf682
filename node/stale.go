package node

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// awaitQuery waits until this node's state may answer q. forward is as for waitReadIndex.
func (n *Node) awaitQuery(ctx context.Context, q parley.Query, forward bool) error {
	if !forward || !parley.MayBeStale(q) {
		return n.waitReadIndex(ctx, forward)
	}
	_, err := n.awaitRead(ctx)
	return err
}

// awaitRead waits until this node's state may be read. That is waitReadIndex, unless ctx allows stale
// reads and no majority confirms the read. Then the state is read as it is, which awaitRead records in
// ctx and reports in stale. See docs/adr/0114.
func (n *Node) awaitRead(ctx context.Context) (stale bool, err error) {
	return n.awaitReadOrAllow(ctx, n.checkStaleRead)
}

// awaitReadOrAllow is awaitRead with the function that decides whether a stale state may be read.
func (n *Node) awaitReadOrAllow(ctx context.Context, checkStale func(asOf time.Time) *parley.Error) (stale bool, err error) {
	reads := parley.StaleReadsOf(ctx)
	if reads == nil {
		return false, n.waitReadIndex(ctx, true)
	}
	err = n.confirmUpToDate(ctx)
	if err == nil || ctx.Err() != nil || n.stopping.Load() {
		return false, err
	}
	asOf := n.upToDate() // before the read, so that the answer is at least that new
	if err := checkStale(asOf); err != nil {
		return false, err
	}
	reads.Record(asOf)
	return true, nil
}

// confirmUpToDate is waitReadIndex with a time limit: one round that is already running, and its own.
func (n *Node) confirmUpToDate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*n.roundTimeout())
	defer cancel()
	return n.waitReadIndex(ctx, true)
}

// checkHasClusterState returns an error if this node's state is not even an earlier one of its cluster.
func (n *Node) checkHasClusterState() *parley.Error {
	switch {
	case n.removed():
		return parley.Errorf(parley.CodeNoQuorum,
			"%s was removed from the cluster, or its data was replaced by a restore: use another node", n.cfg.Name).
			WithReason(parley.ReasonNodeRemoved)
	case n.fsm.IsNew():
		return parley.Errorf(parley.CodeNoQuorum, "%s has no data of the cluster yet: use another node", n.cfg.Name)
	}
	return nil
}

// checkStaleRead returns why this node must not serve its state, which is complete up to asOf, without
// a majority. It returns nil if it may.
func (n *Node) checkStaleRead(asOf time.Time) *parley.Error {
	if err := n.checkHasClusterState(); err != nil {
		return err
	}
	limit := n.fsm.Policy().WithDefaults().StaleAge
	switch age := n.ExpiryTime().Sub(asOf); {
	case limit < 0:
		return parley.Errorf(parley.CodeNoQuorum,
			"%s reaches no majority, and an administrator has turned stale reads off: start more nodes", n.cfg.Name).
			WithReason(parley.ReasonStaleReadsDisabled)
	case age > limit:
		return parley.Errorf(parley.CodeNoQuorum,
			"%s reaches no majority, and its data is %v old, limit %v for stale reads: use another node, or start more nodes",
			n.cfg.Name, age.Round(time.Second), limit).WithReason(parley.ReasonStateTooOld)
	}
	return nil
}

// describeAlone says what clients can do at this node while it reaches no majority.
func (n *Node) describeAlone() string {
	if n.checkStaleRead(n.upToDate()) != nil {
		return "nobody can read or write here"
	}
	return "nobody can write here, and only stale reads work"
}
