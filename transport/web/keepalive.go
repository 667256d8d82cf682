package web

import (
	"context"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

const (
	// keepAliveInterval is how often a WebSocket with events gets a keep-alive frame. Browsers do not
	// show pings to scripts, so this is how the web client notices a silent node.
	keepAliveInterval = 4 * time.Second
	// statusPatience is how long keep-alives wait for the status of the cluster. After that they carry
	// the previous digest, because an unreachable node makes the query slow.
	statusPatience = 250 * time.Millisecond
)

// keepAlives sends keep-alive frames to all WebSockets that have asked for events. Each frame has a
// digest of the cluster's status, which is queried once per interval for all of them.
//
// It has one goroutine while there are such sockets, one while it queries, and one for each write.
type keepAlives struct {
	digest  func(context.Context) (string, error)
	running sync.WaitGroup

	mu      sync.Mutex
	sockets map[*keptSocket]struct{}
	nodes   string             // the last digest
	started bool               // the first round is over, so a new socket need not wait for it
	stop    context.CancelFunc // ends run
}

// nodesDigest returns a short hexadecimal string that changes when the cluster's status changes in the
// name, the role, the reachability or the client address of any member.
func (g *Gateway) nodesDigest(ctx context.Context) (string, error) {
	r, err := parley.Ask(ctx, g.cfg.Cluster, parley.Status{})
	if err != nil {
		return "", err
	}
	digest := fnv.New64a()
	for _, n := range r.Nodes {
		fmt.Fprintf(digest, "%q %q %t %q %q\n", n.ID, n.Role, n.Reachable, n.Client, n.Sick)
	}
	return hex.EncodeToString(digest.Sum(nil)), nil
}

// keptSocket is a WebSocket that gets keep-alives.
type keptSocket struct {
	write   func([]byte) error
	writing atomic.Bool // a slow client skips keep-alives, instead of piling up goroutines
}

// add sends a socket a keep-alive at once, and then periodically until remove is called.
func (k *keepAlives) add(write func([]byte) error) (remove func()) {
	s := &keptSocket{write: write}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.sockets) == 0 {
		ctx, stop := context.WithCancel(context.Background())
		k.sockets, k.started, k.stop = make(map[*keptSocket]struct{}), false, stop
		k.running.Go(func() { k.run(ctx) })
	}
	k.sockets[s] = struct{}{}
	if k.started {
		s.send(k.frame())
	}
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.sockets, s)
		if len(k.sockets) == 0 {
			k.stop()
		}
	}
}

// run sends a round of keep-alives in each interval, until ctx ends.
func (k *keepAlives) run(ctx context.Context) {
	ticker := time.NewTicker(keepAliveInterval)
	defer ticker.Stop()
	for {
		select {
		case <-k.refresh(ctx):
		case <-time.After(statusPatience):
		}
		k.sendAll(ctx)
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// refresh queries the digest in the background, and returns a channel that is closed afterwards.
func (k *keepAlives) refresh(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	k.running.Go(func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(ctx, keepAliveInterval)
		defer cancel()
		if nodes, err := k.digest(ctx); err == nil {
			k.mu.Lock()
			defer k.mu.Unlock()
			k.nodes = nodes
		}
	})
	return done
}

func (k *keepAlives) sendAll(ctx context.Context) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if ctx.Err() != nil { // any sockets belong to the next run
		return
	}
	k.started = true
	frame := k.frame()
	for s := range k.sockets {
		s.send(frame)
	}
}

// frame returns the current keep-alive. The digest needs no escaping. The caller holds mu.
func (k *keepAlives) frame() []byte {
	return []byte(`{"keepAlive":{"nodes":"` + k.nodes + `"}}` + "\n")
}

// send writes a frame in the background, unless the previous one is still being written.
func (s *keptSocket) send(frame []byte) {
	if s.writing.Swap(true) {
		return
	}
	go func() {
		_ = s.write(frame) // a failed write closes the socket, which ends the watch
		s.writing.Store(false)
	}()
}
