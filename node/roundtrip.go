package node

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node/internal/health"
)

const (
	// farRoundTrip is the round trip from which a node counts as far away. A shorter one changes no
	// timeout, and is not worth a pipeline.
	farRoundTrip = 5 * time.Millisecond

	pingInterval = time.Second
	pingTimeout  = 5 * time.Second // fixed, because the other timeouts depend on the result

	// The estimate of a round trip is the minimum of the latest samples, so that a lost packet or a
	// busy process is not mistaken for distance. It needs at least minSamples of them.
	minSamples = 3
	maxSamples = 8
)

// roundTrips has the round-trip times to the other nodes. They are measured with calls, so unlike the
// kernel's estimates, they include TCP proxies and tunnels. A node that is down keeps its last estimate.
type roundTrips struct {
	mu      sync.Mutex
	samples map[string][]time.Duration // by node name, oldest first; has a key for each node that is pinged

	majority atomic.Int64 // the round trip to the nearest majority of the voters, in nanoseconds; 0 if it is near
}

// to returns the round trip to a node, or 0 if it is not known.
func (r *roundTrips) to(name string) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return estimate(r.samples[name])
}

// all returns the known round trips, by node name.
func (r *roundTrips) all() map[string]time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make(map[string]time.Duration)
	for name, samples := range r.samples {
		if len(samples) >= minSamples {
			all[name] = estimate(samples)
		}
	}
	return all
}

// distance returns the round trip to a node that is far away, and 0 for any other.
func (r *roundTrips) distance(name string) time.Duration { return ifFar(r.to(name)) }

// farthest returns the greatest distance to any node.
func (r *roundTrips) farthest() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	var longest time.Duration
	for _, samples := range r.samples {
		longest = max(longest, estimate(samples))
	}
	return ifFar(longest)
}

// toMajority returns the distance to the nearest majority of the voters that are connected: the least
// time in which this node could commit an entry.
func (r *roundTrips) toMajority() time.Duration { return time.Duration(r.majority.Load()) }

func estimate(samples []time.Duration) time.Duration {
	if len(samples) < minSamples {
		return 0
	}
	return slices.Min(samples)
}

func ifFar(roundTrip time.Duration) time.Duration {
	if roundTrip < farRoundTrip {
		return 0
	}
	return roundTrip
}

// track adds a node, and reports whether it is new.
func (r *roundTrips) track(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.samples[name]; ok {
		return false
	}
	if r.samples == nil {
		r.samples = make(map[string][]time.Duration)
	}
	r.samples[name] = nil
	return true
}

func (r *roundTrips) forget(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.samples, name)
}

// record adds a sample for a tracked node, and reports whether there are enough for an estimate.
func (r *roundTrips) record(name string, sample time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	samples := append(r.samples[name], sample)
	r.samples[name] = samples[max(len(samples)-maxSamples, 0):]
	return len(samples) >= minSamples
}

// peerNames returns the names of the other nodes. A node that is in no cluster yet takes them from its flags.
func (n *Node) peerNames() []string {
	names := serverNames(n.servers())
	if len(names) == 0 {
		names = n.trusted().Names()
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == n.cfg.Name })
}

// connected reports whether the named node is this one, or has a connection from it.
func (n *Node) connected(name string) bool {
	return name == n.cfg.Name || n.cfg.Network.Peer(name).Err() == nil
}

// startPings starts a goroutine for each node whose round trip is not being measured yet.
func (n *Node) startPings(ctx context.Context) {
	for _, name := range n.peerNames() {
		if n.roundTrips.track(name) {
			n.background(func() { n.pingNode(ctx, name) })
		}
	}
}

// pingNode measures the round trip to a node and collects its health reports, for as long as that node is in
// the cluster. The first pings follow each other at once, because no election over a long line can succeed
// without an estimate.
func (n *Node) pingNode(ctx context.Context, name string) {
	defer n.roundTrips.forget(name)
	n.health.Track(name)
	defer n.health.Forget(name)
	peer := n.cfg.Network.Peer(name)
	for slices.Contains(n.peerNames(), name) {
		if report, took, err := ping(ctx, peer); err == nil {
			estimated := n.roundTrips.record(name, took)
			n.health.Record(name, report, took-cmp.Or(n.roundTrips.to(name), took))
			if !estimated {
				continue
			}
		}
		peer.SetFar(n.roundTrips.distance(name) > 0)
		if !n.waitForNextPing(ctx) {
			return
		}
	}
	peer.SetFar(false)
}

// ping returns the health report of a node, and how long the answer took.
func ping(ctx context.Context, peer Peer) (report health.Report, took time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	begun := time.Now()
	answer, err := peer.Call(ctx, callPing, nil)
	if err != nil {
		return report, 0, err
	}
	took = time.Since(begun)
	err = json.Unmarshal(answer, &report)
	return report, took, err
}

// waitForNextPing waits for pingInterval, or for half of it if this node may be sick and needs fresh reports.
// It returns false if ctx has ended.
func (n *Node) waitForNextPing(ctx context.Context) bool {
	return pause.For(ctx, pingInterval/2) && (n.health.Suspicious() || pause.For(ctx, pingInterval/2))
}

// adaptToDistance updates what depends on the round trips and on this node's role: the distance to a
// majority, and Raft's timeouts, which include the backoff of elections.
func (n *Node) adaptToDistance() {
	voters := serverNames(n.voters())
	var distances []time.Duration // 0 for this node
	for _, name := range voters {
		if n.connected(name) { // a near voter that is down acknowledges nothing
			distances = append(distances, n.roundTrips.distance(name))
		}
	}
	if majority := len(voters)/2 + 1; len(distances) >= majority {
		slices.Sort(distances)
		n.roundTrips.majority.Store(int64(distances[majority-1]))
	}

	current := n.raft.ReloadableConfig()
	next := current
	next.ElectionTimeout = n.electionTimeout() + n.updateElectionBackoff()
	next.HeartbeatTimeout = next.ElectionTimeout
	if n.raft.State() == raft.Leader {
		// A leader uses this only to pace its heartbeats, which must keep up with a lease that cannot be changed.
		next.HeartbeatTimeout = n.cfg.HeartbeatTimeout
	} else {
		next.ElectionTimeout = max(next.ElectionTimeout, n.electionTimeout()+n.slowVoteTime())
	}
	if next == current {
		return
	}
	if err := n.raft.ReloadConfig(next); err != nil {
		n.log.Error("cannot adapt Raft's timeouts to the round trips", "error", err)
	}
}
