package node

import "time"

// The timeouts between nodes. Each has a part for stalls of hosts and disks, which derives from
// Config.HeartbeatTimeout, and a part for distance, which is 0 on a LAN. See docs/adr/0111.

// silenceTimeout is how long a follower hears nothing from the named leader before it asks the others
// whether they do. One round trip passes between two heartbeats, and TCP needs another one to resend a lost packet.
func (n *Node) silenceTimeout(leader string) time.Duration {
	return max(2*n.cfg.HeartbeatTimeout, n.cfg.HeartbeatTimeout+2*n.roundTrips.distance(leader))
}

// electionTimeout is how long Raft itself waits for a leader, for votes, and for a transfer. Over long
// lines, it leaves the followers a round trip to agree on a candidate first.
func (n *Node) electionTimeout() time.Duration {
	return n.cfg.HeartbeatTimeout + 3*n.roundTrips.farthest()
}

// leaseExtension is how much longer than Config.HeartbeatTimeout a leader waits for a response from a
// follower at the given distance, before it stops counting on that follower.
func (n *Node) leaseExtension(distance time.Duration) time.Duration {
	return n.cfg.HeartbeatTimeout + 2*distance
}

// roundTimeout is the deadline for calls between nodes that need at most one round of Raft
// replication. It is long enough to include an election.
func (n *Node) roundTimeout() time.Duration {
	return 4*n.cfg.HeartbeatTimeout + 6*n.roundTrips.farthest()
}

// probeInterval is the time between two probes of this node's health.
func (n *Node) probeInterval() time.Duration { return 2 * n.cfg.HeartbeatTimeout }

// slowProbe is the mean delay of probes from which a node on a LAN counts as slow. It is 100 ms by default,
// which is about where people begin to notice.
func (n *Node) slowProbe() time.Duration { return 2 * n.cfg.HeartbeatTimeout / 5 }

// flushMemory is how long the probes count the last flushes of an idle disk. That is enough to find it sick.
// Any longer, and a repaired disk would stay sick until somebody writes.
func (n *Node) flushMemory() time.Duration { return 20 * n.probeInterval() }

// stuckTransfer is the maximum time for which a leadership transfer may block entries. Raft
// cancels a transfer after one or two election timeouts.
func (n *Node) stuckTransfer() time.Duration { return 4 * n.electionTimeout() }

const (
	// stepsPerRoundTrip is how many log entries, or rounds of reads, begin during one long round trip.
	// A request then waits for at most that fraction of a round trip before it is on its way.
	stepsPerRoundTrip = 16
	// minStep keeps batches large on a LAN that is so overloaded that it looks far.
	minStep = 2 * time.Millisecond
)

// pipelineStep returns the time between the starts of two overlapping requests that each take the
// given distance. It returns 0 on a LAN, where requests do not overlap.
func pipelineStep(distance time.Duration) time.Duration {
	if distance == 0 {
		return 0
	}
	return max(distance/stepsPerRoundTrip, minStep)
}
