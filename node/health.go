package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node/internal/health"
)

// This file runs the probes of package health, and acts on its verdict. See docs/adr/0134.

// transferCooldown is the least time between two attempts to hand over leadership because of a verdict.
// Each attempt delays commands, even if it fails.
const transferCooldown = 10 * time.Second

// sicknesses describes each cause for people.
var sicknesses = map[health.Cause]struct{ reason, advice string }{
	health.Processor: {"it gets too little processor time", "find out what else runs on its machine, and whether it swaps"},
	health.Network:   {"its link to the leader is slow or broken", "check its network for lost packets"},
	health.Disk:      {"its disk is slow", "find out what else uses the disk, or replace it"},
	health.Backlog:   {"it is behind in the log", "if it does not catch up, check its disk and network"},
}

// runProbes times a linearizable read at regular intervals, whether or not the earlier ones have ended.
func (n *Node) runProbes(ctx context.Context) {
	for due := time.Now(); pause.For(ctx, time.Until(due)); due = time.Now().Add(n.probeInterval()) {
		p := n.health.BeginProbe(due, n.flushes.takeLatest())
		n.background(func() { n.probe(ctx, p) })
	}
}

// probe retries a read until it succeeds, as a client would, or until it is too old to count. A success
// also shows that this node is up to date, which the entries cannot while the cluster is idle.
func (n *Node) probe(ctx context.Context, p *health.Probe) {
	ctx, cancel := context.WithTimeout(ctx, health.Window*n.probeInterval())
	defer cancel()
	begun := n.Now() // the read index covers everything up to its own start
	index, err := n.readIndex(ctx, true)
	for err != nil {
		if !pause.For(ctx, n.cfg.HeartbeatTimeout) {
			return
		}
		index, err = n.readIndex(ctx, true)
	}
	p.Confirmed()
	if n.waitApplied(ctx, index) == nil {
		p.Applied()
		n.contact.upToDate.Store(begun.Unix())
	}
}

// healthKeeper acts on the verdicts. Only the trackLeader goroutine uses it.
type healthKeeper struct {
	n            *Node
	lastTransfer time.Time
	logged       health.Cause // the sickness that the log has named last
	loggedAt     time.Time
}

// update gets a new verdict, and begins a transfer of leadership if that says so. The other consequences
// are drawn where they apply: in refreshClientView, Ready, warnings, checkSilence, and the order of candidates.
func (k *healthKeeper) update(ctx context.Context) {
	n := k.n
	wasSick := n.isSick()
	verdict := n.health.Update(health.Situation{
		Leader: n.leader.Load().ID, Term: n.raft.CurrentTerm(), Voters: serverNames(n.voters()),
		Draining: n.draining.Load(), Flush: n.flushes.getLast(), RoundTrip: n.roundTrips.farthest(),
	})
	if wasSick && verdict.Sick == "" {
		n.flushes.forgetPast()
	}
	k.logChange(verdict.Sick)
	if len(verdict.Successors) > 0 && time.Since(k.lastTransfer) >= transferCooldown {
		k.lastTransfer = time.Now()
		n.background(func() { n.transferToFitter(ctx, verdict) })
	}
}

// logChange logs when the node becomes sick or well, and when the cause turns out to be another one.
func (k *healthKeeper) logChange(cause health.Cause) {
	const causeLogInterval = 10 * time.Second // two causes may take turns
	switch {
	case cause == k.logged:
		return
	case cause == "":
		k.n.log.Info("this node is no longer sick")
	case k.logged != "" && time.Since(k.loggedAt) < causeLogInterval:
		return
	default:
		k.n.log.Warn("this node " + describeSickness(cause))
	}
	k.logged, k.loggedAt = cause, time.Now()
}

// transferToFitter hands over leadership to one of the verdict's successors.
func (n *Node) transferToFitter(ctx context.Context, verdict health.Verdict) {
	successors, _ := n.successors(ctx, func(id identity) bool { return slices.Contains(verdict.Successors, id.ID) })
	if len(successors) == 0 || !n.leader.Load().Self {
		return
	}
	why := "this leader is sick"
	if verdict.Sick == "" {
		why = "another node reaches more nodes than this leader"
	}
	n.log.Warn(why + ", transferring leadership")
	// A node whose disk hangs does not learn who has taken over, so only one that still leads has failed.
	if err := n.transferToOne(ctx, successors); err != nil && ctx.Err() == nil && n.leader.Load().Self {
		n.log.Warn("cannot transfer leadership, retrying", "error", err)
	}
}

// isSick reports whether this node steps aside, because it serves much worse than the others.
func (n *Node) isSick() bool { return n.health.Verdict().Sick != "" }

// describeSickness says what is wrong with this node, what it does about that, and what the operator should do.
// The sentence lacks its subject.
func describeSickness(cause health.Cause) string {
	s := sicknesses[cause]
	return fmt.Sprintf("is sick because %s, and sends its clients away until it has been well for %.0f s: %s; "+
		`see "Node sick" in docs/operations.md`, s.reason, health.Convalescence.Seconds(), s.advice)
}
