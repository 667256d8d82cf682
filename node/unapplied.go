package node

import (
	"context"
	"encoding/json"
	"errors"
	"sync"

	"github.com/parley-chat/parley/api/parley"
)

// Unapplied returns the sorted names of the nodes that do not confirm in time that they have applied every
// command acknowledged so far. Cut off from the others, such a node serves stale reads with the rights and
// texts from before. The others keep those commands even if they restart alone after a power loss.
func (n *Node) Unapplied(ctx context.Context) ([]string, error) {
	if err := n.waitReadIndex(ctx, true); err != nil {
		return nil, err
	}
	body, err := json.Marshal(n.fsm.Applied())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*n.roundTimeout())
	defer cancel()
	names := sorted(serverNames(n.servers()))
	confirmed := make([]bool, len(names))
	var calls sync.WaitGroup
	for i, name := range names {
		calls.Go(func() {
			var err error
			if name == n.cfg.Name {
				err = n.handleApplied(ctx, body)
			} else {
				_, err = n.cfg.Network.Peer(name).Call(ctx, callApplied, body)
			}
			confirmed[i] = err == nil
		})
	}
	calls.Wait()
	var unapplied []string
	for i, name := range names {
		if !confirmed[i] {
			unapplied = append(unapplied, name)
		}
	}
	return unapplied, nil
}

// handleApplied returns nil once this node has applied the entry whose index is in body, and would apply
// it again after a power loss. If the entry removes a node, this one no longer trusts it.
func (n *Node) handleApplied(ctx context.Context, body []byte) error {
	var index uint64
	if err := json.Unmarshal(body, &index); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "%s: %v", callApplied, err)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*n.roundTimeout())
	defer cancel()
	if err := n.fsm.WaitApplied(ctx, index); err != nil {
		return err
	}
	// In a goroutine that Shutdown waits for, and that a disk error may terminate.
	flushed := make(chan error, 1)
	if !n.background(func() { flushed <- errors.Join(n.storeAppliedNodes(), n.store.FlushCommitted()) }) {
		return errStopping
	}
	select {
	case err := <-flushed:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
