package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// failures makes one node after the other fail, until the time is up, enough nodes have
// failed, or ctx ends. The next node fails only when the previous one has caught up and a
// message was acknowledged. At the end the cluster is healthy, or failures returns an
// error.
func (r *run) failures(ctx context.Context) error {
	end := time.Now().Add(r.cfg.Duration)
	next := time.Now().Add(r.cfg.KillEvery / 2)
	for i := 0; next.Before(end); i++ {
		if i > 0 && i == r.cfg.Kills {
			return nil
		}
		if !pause.For(ctx, time.Until(next)) {
			return nil
		}
		if err := r.failure(ctx, i); err != nil {
			return err
		}
		if next = next.Add(r.cfg.KillEvery); next.Before(time.Now()) {
			next = time.Now()
		}
	}
	pause.For(ctx, time.Until(end))
	return nil
}

// steady waits until the time is up. The cluster must not elect a leader meanwhile.
func (r *run) steady(ctx context.Context) error {
	err := r.awaitHealthy(ctx)
	if err == nil && pause.For(ctx, time.Until(r.began.Add(r.cfg.Duration))) {
		err = r.awaitHealthy(ctx)
	}
	if n := r.elections(); err == nil && n > 0 {
		return fmt.Errorf("%d elections without a cause", n)
	}
	return ignoreStop(ctx, err)
}

func (r *run) awaitHealthy(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, r.cfg.Timeout, fmt.Errorf("the cluster was not healthy within %v", r.cfg.Timeout))
	defer cancel()
	_, err := r.healthy(ctx, 0)
	return err
}

// failure makes one node fail, repairs it, and waits until the cluster is healthy.
func (r *run) failure(ctx context.Context, i int) error {
	wait, cancel := context.WithTimeoutCause(ctx, r.cfg.Timeout, fmt.Errorf("the cluster did not recover within %v", r.cfg.Timeout))
	defer cancel()
	nodes, err := r.healthy(wait, 0)
	if err != nil {
		return ignoreStop(ctx, err)
	}
	fault, leader := r.cfg.fault(i)
	victim := choose(nodes, leader)

	began := time.Now()
	f := r.gaps.begin(Failure{Fault: fault, Node: victim.ID, Leader: leader, At: began.Sub(r.began)}, r.cfg.SlowTarget || fault == Term, began)
	if err := r.cfg.Target.Fail(context.WithoutCancel(ctx), victim.ID, fault); err != nil {
		return fmt.Errorf("%s %s: %w", fault, victim.ID, err)
	}
	failed := time.Now()
	r.gaps.complete(f.Number, failed)
	r.event(Event{Kind: EventFailure, Failure: f})

	pause.For(ctx, r.cfg.down(fault)-time.Since(failed))
	if err := r.cfg.Target.Repair(context.WithoutCancel(ctx), victim.ID, fault); err != nil {
		return fmt.Errorf("repair %s after %s: %w", victim.ID, fault, err)
	}
	r.event(Event{Kind: EventRepair, Failure: f})

	for r.gaps.open.Load() > 0 {
		if !pause.For(wait, 10*time.Millisecond) {
			return ignoreStop(ctx, fmt.Errorf("%w: nothing was acknowledged after failure %d", context.Cause(wait), f.Number))
		}
	}
	_, err = r.healthy(wait, len(nodes))
	return ignoreStop(ctx, err)
}

// ignoreStop returns nil if ctx has ended. An error then means only that the run was stopped.
func ignoreStop(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// choose returns the leader or, at random, another node.
func choose(nodes []parley.Node, leader bool) parley.Node {
	var leads parley.Node
	var others []parley.Node
	for _, m := range nodes {
		if m.Role == parley.RoleLeader {
			leads = m
		} else {
			others = append(others, m)
		}
	}
	if leader {
		return leads
	}
	return others[rand.IntN(len(others))]
}

// healthy waits until at least want nodes are in the cluster, all are reachable and one
// leads. All must have applied what the leader had applied when healthy was called.
func (r *run) healthy(ctx context.Context, want int) ([]parley.Node, error) {
	var goal uint64
	last := "no answer"
	for {
		nodes, err := r.status(ctx)
		if err == nil {
			var applied uint64
			if applied, last = inspect(nodes, want, goal); last == "" && goal > 0 {
				return nodes, nil
			}
			if goal == 0 {
				goal = applied
			}
		} else if ctx.Err() == nil {
			last = err.Error()
		}
		if !pause.For(ctx, 50*time.Millisecond) {
			return nil, fmt.Errorf("%w: %s", context.Cause(ctx), last)
		}
	}
}

// inspect returns the leader's applied index, and why the cluster is unhealthy, or "" if it is
// healthy. It needs at least want nodes, and each must have applied the index goal.
func inspect(nodes []parley.Node, want int, goal uint64) (applied uint64, wrong string) {
	leaders := 0
	for _, m := range nodes {
		switch {
		case !m.Reachable:
			wrong = m.ID + " does not answer"
		case m.Applied < goal:
			wrong = m.ID + " has not caught up"
		case m.Role == parley.RoleLearner:
			wrong = m.ID + " has no vote"
		}
		if m.Role == parley.RoleLeader {
			leaders++
			applied = max(applied, m.Applied)
		}
	}
	switch {
	case leaders != 1:
		wrong = fmt.Sprintf("%d leaders", leaders)
	case len(nodes) < max(want, 2):
		wrong = fmt.Sprintf("%d nodes", len(nodes))
	}
	return applied, wrong
}

// status asks for the state of all nodes.
func (r *run) status(ctx context.Context) ([]parley.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	result, err := parley.Ask(ctx, r.users.Client, parley.Status{})
	if err != nil {
		return nil, err
	}
	for _, m := range result.Nodes {
		r.terms[1] = max(r.terms[1], m.Term)
	}
	if r.terms[0] == 0 {
		r.terms[0] = r.terms[1]
	}
	return result.Nodes, nil
}

// elections returns by how much the term has grown since the first call of status.
func (r *run) elections() int {
	return int(r.terms[1] - r.terms[0])
}
