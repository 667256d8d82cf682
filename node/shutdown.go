package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Ready returns nil if this node can serve clients: a majority confirms the leader, this node
// has caught up with it, and it is not sick.
func (n *Node) Ready() error {
	if err := n.Err(); err != nil {
		return err
	}
	if n.removed() {
		return errors.New(removedText)
	}
	if cause := n.health.Verdict().Sick; cause != "" {
		return errors.New("this node " + describeSickness(cause))
	}
	ctx, cancel := context.WithTimeout(context.Background(), n.roundTimeout())
	defer cancel()
	if err := n.waitReadIndex(ctx, true); err != nil {
		return err
	}
	if l, _ := n.Leadership(); l.ID == "" {
		return errors.New("the leader has not announced its address to clients yet")
	}
	return nil
}

// Transfer transfers leadership to the voter with the longest log, if this node leads. It
// returns when another leader is known. Until then, this node refuses commands with
// CodeNotLeader.
func (n *Node) Transfer(ctx context.Context) error {
	if n.raft.State() != raft.Leader {
		return nil
	}
	successors, alone := n.successors(ctx, func(identity) bool { return true })
	if alone {
		return nil
	}
	if len(successors) == 0 {
		return errors.New("no other voter is reachable")
	}
	return n.transferToOne(ctx, successors)
}

// transferToOne tries the successors in order, until one of them takes over leadership.
func (n *Node) transferToOne(ctx context.Context, successors []raft.Server) error {
	var errs []error
	for _, successor := range successors {
		err := n.transferTo(ctx, successor)
		if err == nil {
			return n.waitForSuccessor(ctx)
		}
		errs = append(errs, fmt.Errorf("to %s: %w", successor.Address, err))
		if ctx.Err() != nil {
			break
		}
		if n.raft.State() != raft.Leader { // the successor won after Raft had given up, as happens with a slow disk
			return n.waitForSuccessor(ctx)
		}
	}
	return errors.Join(errs...)
}

// successors returns the other reachable voters for which fits is true, the longest log first.
// Drained and sick nodes come last, because they would have to transfer leadership again. alone is true if
// the cluster has no other voter.
func (n *Node) successors(ctx context.Context, fits func(identity) bool) (successors []raft.Server, alone bool) {
	servers := slices.DeleteFunc(n.servers(), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || s.ID == n.server
	})
	if len(servers) == 0 {
		return nil, true
	}
	identities := n.identifyAll(ctx, serverNames(servers))
	last := func(s raft.Server) uint64 { return identities[string(s.Address)].Last }
	servers = slices.DeleteFunc(servers, func(s raft.Server) bool {
		id := identities[string(s.Address)]
		return id.Server != string(s.ID) || !fits(id) || last(s) < n.failedTransfers.minIndex(n.raft.CurrentTerm(), s.ID)
	})
	rank := func(s raft.Server) uint64 {
		if id := identities[string(s.Address)]; id.Draining || id.Sick != "" {
			return 0
		}
		return last(s)
	}
	slices.SortFunc(servers, func(a, b raft.Server) int { return cmp.Compare(rank(b), rank(a)) })
	return servers, false
}

func (n *Node) transferTo(ctx context.Context, successor raft.Server) error {
	// Raft has no timeout of its own for the last step of a transfer.
	ctx, cancel := context.WithTimeout(ctx, n.stuckTransfer())
	defer cancel()
	future := n.raft.LeadershipTransferToServer(successor.ID, successor.Address)
	ch := make(chan error, 1)
	// Shutdown must not wait for this goroutine, because a stopping Raft may never resolve the future.
	go func() { ch <- future.Error() }()
	term, last := n.raft.CurrentTerm(), n.raft.LastIndex()
	var err error
	select {
	case err = <-ch:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		n.failedTransfers.add(term, successor.ID, last)
	}
	return err
}

// failedTransfers remembers the leadership transfers that failed in one term.
//
// A failed transfer can leave a request in the queue of Raft's replication goroutine.
// That request can block the next transfer to the same server. If leadership ends while
// the transfer is blocked, Raft reports a transfer in progress forever (hashicorp/raft #696).
// So a server is not chosen again until it has caught up.
type failedTransfers struct {
	mu   sync.Mutex
	term uint64
	last map[raft.ServerID]uint64 // the leader's last log index when the transfer to each server failed
}

func (f *failedTransfers) add(term uint64, successor raft.ServerID, last uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != term {
		f.term, f.last = term, make(map[raft.ServerID]uint64)
	}
	f.last[successor] = last
}

// minIndex returns the log index that a server must have reached to be the successor.
func (f *failedTransfers) minIndex(term uint64, successor raft.ServerID) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != term {
		return 0
	}
	return f.last[successor]
}

// waitForSuccessor waits until another node is known to be the leader.
func (n *Node) waitForSuccessor(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	for {
		l := n.leader.Load()
		if l.ID != "" && !l.Self {
			return nil
		}
		select {
		case <-l.changed():
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Shutdown transfers leadership, answers the pending commands, and stops the node. If ctx is done
// first, goroutines may still be running, and the process should exit. Only the first call has an effect.
func (n *Node) Shutdown(ctx context.Context) (err error) {
	n.shutdown.Do(func() {
		if n.Err() == nil {
			// If all nodes stop at once, nobody takes over. Keep half of the time for stopping.
			transfer, cancel := context.WithTimeout(ctx, min(n.roundTimeout(), timeLeft(ctx)/2))
			if err := n.Transfer(transfer); err != nil {
				n.log.Warn("cannot transfer leadership, stopping anyway", "error", err)
			}
			cancel()
		}
		err = n.stop(ctx)
		n.doneOnce.Do(func() { close(n.done) })
	})
	return err
}

// timeLeft returns the time until ctx's deadline, or the longest duration if it has none.
func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline)
	}
	return math.MaxInt64
}

func (n *Node) stop(ctx context.Context) error {
	n.stopping.Store(true)
	n.proposer.close()
	n.hub.Close(errStopping)
	n.runningMu.Lock()
	close(n.quit)
	n.runningMu.Unlock()
	n.cancel()
	if err := within(ctx, func() error { n.running.Wait(); return nil }); err != nil {
		return fmt.Errorf("waiting for pending commands: %w", err)
	}
	n.link.Refuse()
	if err := within(ctx, n.raft.Shutdown().Error); err != nil {
		return fmt.Errorf("stopping Raft: %w", err)
	}
	n.link.Close()
	if err := within(ctx, n.closeStorage); err != nil {
		return fmt.Errorf("closing files: %w", err)
	}
	return nil
}

func (n *Node) closeStorage() error {
	var errs []error
	if n.fsm != nil {
		errs = append(errs, n.fsm.Close())
	}
	if n.store != nil {
		errs = append(errs, n.store.Close())
	}
	if n.dir != nil {
		errs = append(errs, n.dir.Close())
	}
	return errors.Join(errs...)
}

// closeAfterFailedOpen releases whatever a failed Open has acquired. It ignores errors, because the
// caller needs to see that of Open.
func (n *Node) closeAfterFailedOpen() {
	if n.raft != nil {
		_ = n.raft.Shutdown().Error()
	}
	if n.link != nil {
		n.link.Close()
	}
	_ = n.closeStorage()
}

// within runs f and waits for its result, but only until ctx is done. f then keeps running in the
// background.
func within(ctx context.Context, f func() error) error {
	ch := make(chan error, 1)
	go func() { ch <- f() }()
	select {
	case err := <-ch:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
