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

	"github.com/parley-chat/parley"
)

// reporter logs what happens to the nodes of the cluster, with one line for each event. It compares
// what it sees with what it saw before. Only the goroutine of follow uses it.
type reporter struct {
	n          *Node
	servers    map[string]raft.Server // by name; empty until this node is in a cluster
	links      map[string]*linkReport // by name
	election   time.Time              // of the last one that was logged
	term       uint64                 // of that election
	leaderless bool                   // it was logged that there is no leader
	outside    time.Time              // when this node was last seen not to be in a cluster
}

// linkReport is what the reporter knows of the connection to another node.
type linkReport struct {
	err    error     // why there is no connection; nil: there is one
	lost   time.Time // since when there is none
	known  bool      // there was one before
	logged bool      // that there is none
}

const (
	// settleTime is the age from which an event is logged. Then its cause is known.
	settleTime = 2 * tick
	// leaderlessAfter is the time without a leader after which this is an event. A new leader is
	// usually found much sooner.
	leaderlessAfter = 2 * time.Second
)

// poll logs what has happened since the last call. It is called at each tick.
func (r *reporter) poll(now time.Time) {
	r.pollServers()
	r.pollLinks(now)
	r.logElections(now)
	if _, ok := r.servers[r.n.cfg.Name]; !ok || r.n.removed() {
		r.outside = now
	}
	l := r.n.leader.Load()
	if l.ID == "" && !r.leaderless && now.Sub(l.since) > leaderlessAfter && now.Sub(r.outside) > leaderlessAfter {
		r.leaderless = true
		r.n.log.Warn("nobody can read or write here, because this node finds no leader")
	}
	pending := r.n.activity.electionsAfter(r.election)
	for _, name := range slices.Sorted(maps.Keys(r.links)) {
		s, timeout := r.links[name], settleTime
		led := name == r.n.activity.lastLeader() ||
			slices.ContainsFunc(pending, func(e parley.Election) bool { return e.Previous == name })
		if !s.known || led { // the line about the next leader will include it
			timeout = leaderlessAfter
		}
		if s.err != nil && !s.logged && now.Sub(s.lost) > timeout {
			r.n.log.Warn(s.reportLoss(name))
		}
	}
}

// pollServers logs changes of the cluster's nodes.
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
		names = r.n.cfg.Members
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

// reportLoss says that a node has no connection, and why.
func (s *linkReport) reportLoss(name string) string {
	s.logged = true
	switch {
	case !s.known: // the address may be wrong
		return fmt.Sprintf("%s does not answer (%v)", name, s.err)
	case errors.Is(s.err, syscall.ECONNREFUSED):
		return name + " is gone (process ended)"
	case isTimeout(s.err):
		return name + " does not answer"
	}
	return fmt.Sprintf("%s is gone (%v)", name, s.err)
}

func isTimeout(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}

// logElections logs new leaders. A previous leader without a connection was the cause only if the
// connection was lost before the election. Otherwise, the node has transferred leadership and then
// stopped. A timeout is the cause too, because it notices the loss later.
func (r *reporter) logElections(now time.Time) {
	for _, e := range r.n.activity.electionsAfter(r.election) {
		if now.Sub(e.Time) < settleTime {
			return
		}
		again := e.Leader == e.Previous
		if again && e.Term == r.term && !r.leaderless { // this node has missed a few heartbeats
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

// warningLog remembers which warnings were logged.
type warningLog map[urgency]warningTimes

type warningTimes struct{ logged, seen time.Time }

// logWarnings logs what needs attention on this node, when it begins and then once a day.
func (n *Node) logWarnings(m warningLog, now time.Time) {
	texts := make(map[urgency][]string)
	for _, w := range n.warnings() {
		if w.Urgency == oldCopy { // each one was logged when it was noticed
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
