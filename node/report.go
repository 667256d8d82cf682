package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// reporter logs changes in the cluster for operators, with one line for each event. It finds them by
// polling, and comparing with what it saw before. Only the trackLeader goroutine uses it.
type reporter struct {
	n          *Node
	servers    map[string]raft.Server // Raft's configuration, by node name; empty until this node is in a cluster
	links      map[string]*linkReport // the connections to the other nodes, by node name
	election   time.Time              // the time of the last election that was handled
	term       uint64                 // the term of the last election that was logged
	leaderless bool                   // the current lack of a leader has been logged
	outside    time.Time              // when this node was last seen not to be in a cluster
}

// linkReport is what the reporter knows of the connection to another node.
type linkReport struct {
	err    error     // why the node is not connected, or nil if it is
	lost   time.Time // when the connection was lost
	known  bool      // the node has been connected at least once
	logged bool      // the loss of the connection has been logged
}

const (
	// settleTime is how long the reporter waits before it logs an event, so that it can name the cause.
	settleTime = 2 * tick
	// leaderlessAfter is how long there must be no leader before that is logged, on a LAN.
	// An election usually takes much less.
	leaderlessAfter = 2 * time.Second
)

// poll logs what has changed in the cluster since the last call. It is called at each tick.
func (r *reporter) poll(now time.Time) {
	r.pollServers()
	r.pollLinks(now)
	r.logElections(now)
	if _, ok := r.servers[r.n.cfg.Name]; !ok || r.n.removed() {
		r.outside = now
	}
	l := r.n.leader.Load()
	electionTime := leaderlessAfter + 6*r.n.roundTrips.farthest()
	if l.ID == "" && !r.leaderless && now.Sub(l.since) > electionTime && now.Sub(r.outside) > electionTime {
		r.leaderless = true
		r.n.log.Warn(r.n.describeAlone()+", because this node finds no leader", "as_of", r.n.upToDate().UTC())
	}
	pending := r.n.activity.electionsAfter(r.election)
	for _, name := range slices.Sorted(maps.Keys(r.links)) {
		s, timeout := r.links[name], settleTime
		led := name == r.n.activity.lastLeader() ||
			slices.ContainsFunc(pending, func(e parley.Election) bool { return e.Previous == name })
		// Wait longer for a node that may still be starting, and for a leader, whose loss is
		// reported in the same line as its successor.
		if !s.known || led {
			timeout = electionTime
		}
		if s.err != nil && !s.logged && now.Sub(s.lost) > timeout {
			r.n.log.Warn(s.reportLoss(name))
		}
	}
}

// pollServers logs the nodes that have joined, become voters, or been removed.
func (r *reporter) pollServers() {
	servers := make(map[string]raft.Server)
	for _, s := range r.n.servers() {
		servers[string(s.Address)] = s
	}
	before := r.servers
	r.servers = servers
	if len(before) == 0 {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(servers)) {
		was, ok := before[name]
		switch is := servers[name]; {
		case !ok:
			r.n.log.Info(name+" joins the cluster, without a vote until it has all data", "server", is.ID)
		case was.ID != is.ID:
			r.n.log.Info(name+" joins again with an empty directory, without a vote until it has all data", "server", is.ID)
		case was.Suffrage != is.Suffrage && is.Suffrage == raft.Voter:
			r.n.log.Info(name + " has all data, and a vote from now on")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if _, ok := servers[name]; !ok {
			r.n.log.Info(name + " has been removed from the cluster")
		}
	}
}

// pollLinks checks the connections to the other nodes, and logs which nodes are back.
func (r *reporter) pollLinks(now time.Time) {
	names := slices.Collect(maps.Keys(r.servers))
	if len(names) == 0 {
		names = r.n.trusted().Names()
	}
	links := make(map[string]*linkReport)
	for _, name := range names {
		if name == r.n.cfg.Name {
			continue
		}
		s := r.links[name]
		if s == nil {
			s = &linkReport{lost: now}
		}
		links[name] = s
		was := s.err
		s.err = r.n.cfg.Network.Peer(name).Err()
		switch {
		case s.err != nil && was == nil:
			s.lost = now
		case s.err == nil && s.logged:
			r.n.log.Info(name + " is back")
			fallthrough
		case s.err == nil:
			s.known, s.logged = true, false
		}
	}
	r.links = links
}

// reportLoss returns the log text for a node that is not connected, and marks the loss as logged.
func (s *linkReport) reportLoss(name string) string {
	s.logged = true
	switch {
	case !s.known: // never connected, so include the error: the address may be wrong
		return fmt.Sprintf("%s does not answer (%v)", name, s.err)
	case errors.Is(s.err, syscall.ECONNREFUSED):
		return name + " is gone (process exited)"
	case isTimeout(s.err):
		return name + " does not answer"
	}
	return fmt.Sprintf("%s is gone (%v)", name, s.err)
}

func isTimeout(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}

// logElections logs each new leader, and what became of the previous one. A lost connection counts
// as the cause of an election only if it came first. Otherwise the old leader transferred leadership
// and then stopped. A timeout always counts, because it is detected late.
func (r *reporter) logElections(now time.Time) {
	for _, e := range r.n.activity.electionsAfter(r.election) {
		if now.Sub(e.Time) < settleTime {
			return
		}
		again := e.Leader == e.Previous
		if again && e.Term == r.term && !r.leaderless { // no real election: this node only missed a few heartbeats
			r.election = e.Time
			continue
		}
		text, level := e.Leader+" leads", slog.LevelInfo
		if e.Pause >= time.Second {
			text += fmt.Sprintf(" after %.1f s", e.Pause.Seconds())
		} else if e.Previous != "" {
			text += fmt.Sprintf(" after %d ms", e.Pause.Milliseconds())
		}
		s := r.links[e.Previous]
		switch {
		case again || e.Previous == "" || r.leaderless || s != nil && s.logged:
		case s != nil && s.err != nil && (!s.lost.After(e.Time) || isTimeout(s.err)):
			text, level = s.reportLoss(e.Previous)+"; "+text, slog.LevelWarn
		default:
			text = e.Previous + " no longer leads; " + text
		}
		r.election, r.term, r.leaderless = e.Time, e.Term, false
		r.n.log.Log(context.Background(), level, text, "term", e.Term)
	}
}

// warningLog records when each kind of warning was last logged and last seen, to avoid repeating it.
type warningLog map[urgency]warningTimes

type warningTimes struct{ logged, seen time.Time }

// logWarnings logs each of this node's warnings when it first appears, and then once a day. One
// that was absent for ten minutes counts as new.
func (n *Node) logWarnings(m warningLog, now time.Time) {
	texts := make(map[urgency][]string)
	for _, w := range n.warnings() {
		if w.Urgency == oldCopy || w.Urgency == nodeSick { // these are logged at the moment when they happen
			continue
		}
		texts[w.Urgency] = append(texts[w.Urgency], w.Text)
	}
	for kind, all := range texts {
		r := m[kind]
		if now.Sub(r.seen) > 10*time.Minute || now.Sub(r.logged) > 24*time.Hour {
			r.logged = now
			n.log.Warn(strings.Join(all, "; "))
		}
		r.seen = now
		m[kind] = r
	}
}
