package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// Compaction says how far the compaction of one node has come, or how it has ended.
type Compaction struct {
	Node string      `json:"node"`
	Step CompactStep `json:"step"`

	Percent int    `json:"percent,omitempty"` // of CompactState
	Error   string `json:"error,omitempty"`   // with CompactFailed: what has happened, and what to do
	// With CompactDone: the size of the log and the state together, in bytes.
	Before int64 `json:"bytes_before,omitempty"`
	After  int64 `json:"bytes_after,omitempty"`
}

// CompactStep is what a node does during its compaction.
type CompactStep string

// The steps of a compaction.
const (
	CompactCatchUp    CompactStep = "catching up"
	CompactFiles      CompactStep = "deleting files"
	CompactCheckpoint CompactStep = "writing a checkpoint"
	CompactLog        CompactStep = "rewriting the log"
	CompactState      CompactStep = "rewriting the state"
	CompactTransfer   CompactStep = "waiting for a backup or a snapshot to end"
	CompactDone       CompactStep = "compacted"
	CompactFailed     CompactStep = "not compacted"
)

// Ended reports whether the compaction has succeeded or failed.
func (c Compaction) Ended() bool { return c.Step == CompactDone || c.Step == CompactFailed }

// maxCompactions is how often Compact compacts one node that keeps getting snapshots.
const maxCompactions = 3

// Compact removes everything that was erased or deleted before the call from the data directories of all
// nodes, one node after the other, while they continue to serve. It needs a majority. It returns
// the outcome for each node, sorted by name; one that fails does not stop the others. See ADR 123.
//
// Compact calls report about twice a second, and at the end of each node's compaction. If ctx ends, the
// node whose turn it is gives up within compactLease.
func (n *Node) Compact(ctx context.Context, report func(Compaction)) ([]Compaction, error) {
	index, err := n.commitCompactionEntry(ctx)
	if err != nil {
		return nil, err
	}
	outcomes := make(map[string]Compaction)
	turns := make(map[string]int)
	// A compacted node may get a snapshot from one that is not, and a node may join. So go round until no
	// node has work to do.
	for worked := true; worked; {
		worked = false
		for _, name := range n.compactionOrder() {
			previous := outcomes[name]
			if previous.Step == CompactFailed {
				continue
			}
			c := n.pollCompaction(ctx, name, index)
			if c.Step == CompactDone && previous.Step == CompactDone {
				continue
			}
			worked = true
			turns[name]++
			if turns[name] > maxCompactions && !c.Ended() {
				c = failedCompaction(name, errors.New("it keeps getting snapshots: check its disk and network"))
			}
			for !c.Ended() && ctx.Err() == nil {
				report(c)
				c = n.pollCompaction(ctx, name, index)
			}
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			report(c)
			outcomes[name] = c
		}
	}
	var all []Compaction
	for _, name := range slices.Sorted(maps.Keys(outcomes)) {
		all = append(all, outcomes[name])
	}
	return all, nil
}

// commitCompactionEntry lets the nodes delete the files of deleted messages. It returns the index of a log entry
// that is newer than the call, and so has nothing that was erased before it.
func (n *Node) commitCompactionEntry(ctx context.Context) (index uint64, err error) {
	err = n.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
		defer cancel()
		if err := n.tryOnLeader(ctx, callRevoke, adminRequest{}); err != nil {
			return err
		}
		return n.waitReadIndex(ctx, true)
	})
	return n.fsm.Applied(), err
}

// compactionOrder returns the names of all nodes. The leader is first, so that the snapshots which it sends
// to the others are clean.
func (n *Node) compactionOrder() []string {
	names := sorted(serverNames(n.servers()))
	if i := slices.Index(names, n.leader.Load().ID); i > 0 {
		names[0], names[i] = names[i], names[0]
	}
	return names
}

// pollCompaction calls [Node.compactUpTo] on a node, which may be this one.
func (n *Node) pollCompaction(ctx context.Context, name string, index uint64) (c Compaction) {
	err := n.retry(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, compactPoll+2*n.roundTimeout())
		defer cancel()
		if name == n.cfg.Name {
			c, err = n.compactUpTo(ctx, index)
			return err
		}
		body, err := json.Marshal(index)
		if err != nil {
			return err
		}
		answer, err := n.cfg.Network.Peer(name).Call(ctx, callCompact, body)
		if err != nil {
			return err
		}
		return json.Unmarshal(answer, &c)
	})
	if err != nil {
		return failedCompaction(name, fmt.Errorf("it does not answer (%s): start it; "+
			"if it is gone for good, remove it and wipe its disk", cmp.Or(parley.Refusal(err).Detail, err.Error())))
	}
	return c
}

func failedCompaction(name string, err error) Compaction {
	return Compaction{Node: name, Step: CompactFailed, Error: err.Error()}
}

// handleCompact serves callCompact.
func (n *Node) handleCompact(ctx context.Context, body []byte) ([]byte, error) {
	var index uint64
	if err := json.Unmarshal(body, &index); err != nil {
		return nil, parley.Errorf(parley.CodeBadRequest, "%s: %v", callCompact, err)
	}
	c, err := n.compactUpTo(ctx, index)
	if err != nil {
		return nil, err
	}
	return json.Marshal(c)
}
