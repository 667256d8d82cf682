package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node/internal/store"
)

// A machine's disk may be rolled back to an old copy, such as a snapshot of a virtual machine. The
// data is intact, but the node has forgotten entries that it had acknowledged, and perhaps a vote.
// A majority could then elect a leader that lacks acknowledged messages. No node can detect that on
// its own, so every node follows these rules:
//
//   - At startup, it asks the others where their logs end. It never votes for a candidate that lacks
//     an entry they have applied. For a few seconds, it votes for no log that is older than theirs.
//     So a node that has the messages becomes the leader.
//   - It does not let a leader overwrite entries that it has applied. It exits and keeps its data.
//   - As the leader, it remembers what each follower has acknowledged, and warns if one loses any of it.
//
// See docs/adr/0085.

const (
	// askPeersTimeout is how long a starting node withholds its vote while it waits for the others
	// to say where their logs end. No round trip is known yet, and connecting to a far node and asking it
	// takes four. The network gives up much sooner on a host that does not respond at all.
	askPeersTimeout = 3 * time.Second
	// lastEntryTTL is how long this node refuses candidates that lack another node's last entry.
	// The rule must expire, because that entry may never have been committed, and its node may be gone.
	lastEntryTTL = 3 * time.Second
	// oldCopyWarningTTL is how long "parley status" warns of a node that came back with old data.
	oldCopyWarningTTL = 24 * time.Hour
)

// voteGuard withholds votes that would be unsafe if this node's disk had been rolled back to an old
// copy. It applies to votes for other candidates, and to this node's own candidacy.
type voteGuard struct {
	mu        sync.Mutex
	open      bool          // votes are allowed: the other nodes have answered, or askPeersTimeout has passed
	term      uint64        // the highest term among the other nodes, in which this node may already have voted
	committed store.EntryID // the newest entry that another node has applied
	last      store.EntryID // the newest last entry among the other nodes' logs
	lastUntil time.Time     // when last stops being required of candidates
}

var errVoteWithheld = errors.New("another node has a newer log than the candidate, or has not been asked yet")

// check returns an error if this node must not vote, in the given term, for a candidate whose log
// ends with last. The term is 0 for a pre-vote.
func (g *voteGuard) check(term uint64, last store.EntryID) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case !g.open, term != 0 && term <= g.term:
	case last.Before(g.committed):
	case last.Before(g.last) && time.Now().Before(g.lastUntil):
	default:
		return nil
	}
	return errVoteWithheld
}

func (g *voteGuard) isOpen() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.open
}

// learn raises the requirements for candidates to what another node has reported about its log.
func (g *voteGuard) learn(id identity) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.term = max(g.term, id.Term)
	if g.committed.Before(id.Committed) {
		g.committed = id.Committed
	}
	if g.last.Before(id.LastEntry) {
		g.last = id.LastEntry
	}
	g.lastUntil = time.Now().Add(lastEntryTTL)
}

// askPeers asks the other nodes at startup where their logs end, and passes that on to the voteGuard.
// It retries with exponential backoff until each has answered once. It makes this node exit if a
// majority has committed entries that conflict with its log.
func (n *Node) askPeers(ctx context.Context) {
	for n.trusted().Index == 0 { // nobody can be asked yet, and nobody can ask for a vote
		if !pause.For(ctx, bootInterval/10) {
			return
		}
	}
	peers := n.peerNames() // also without a log: the data may be a copy from before this node got one
	majority := (len(peers)+1)/2 + 1
	conflicts := 0
	for wait := 10 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		identities := n.identifyAllWithin(ctx, peers, askPeersTimeout)
		for name, id := range identities {
			n.voteGuard.learn(id)
			// The leader of a later term has all committed entries. So an entry here that has a later term
			// than the other node's committed entry, at the same or a lower index, is a conflict.
			own := n.store.EntryID(min(id.Committed.Index, n.raft.LastIndex()))
			if own.Term > id.Committed.Term || twoLeaders(own, id.Committed) {
				conflicts++
				if conflicts == majority { // if this node became the leader, that majority would have to exit
					n.fatal(n.errMissing(own, name, id.Committed))
					return
				}
			}
		}
		n.voteGuard.mu.Lock()
		n.voteGuard.open = true
		n.voteGuard.mu.Unlock()
		peers = slices.DeleteFunc(peers, func(name string) bool {
			_, answered := identities[name]
			return answered
		})
		if len(peers) == 0 || !pause.For(ctx, wait) {
			return
		}
	}
}

// twoLeaders reports whether a and b have the same index and term but different contents. That
// proves that one term had two leaders.
func twoLeaders(a, b store.EntryID) bool {
	return a.Index == b.Index && a.Term == b.Term && a.Sum != b.Sum && a.Sum != 0 && b.Sum != 0
}

// checkLeaderLog compares an entry of the leader's log with this node's log. If it shows that the
// leader lacks an entry that was applied here, this node exits so as not to lose that entry.
func (n *Node) checkLeaderLog(leader string, term uint64, theirs store.EntryID) error {
	committed := n.store.Committed() // read first, because the log may change meanwhile
	applied := max(n.fsm.Applied(), committed.Index)
	own := n.store.EntryID(theirs.Index)
	if own.Index == 0 { // the entry has been compacted away, or has not arrived yet
		own = committed
	}
	switch {
	case n.raft.CurrentTerm() > term: // a late message of a previous leader
		return nil
	case twoLeaders(own, theirs):
	case own.Index <= applied && own.Index <= theirs.Index && own.Term > theirs.Term: // terms never decrease in a log
	case own.Index <= applied && own.Index >= theirs.Index && own.Term < theirs.Term:
	default:
		return nil
	}
	err := n.errMissing(own, leader, theirs)
	n.fatal(err)
	return err
}

// errMissing returns the fatal error for a committed entry that the named node's log contradicts.
func (n *Node) errMissing(own store.EntryID, name string, theirs store.EntryID) error {
	return &adviceError{
		fmt.Errorf("acknowledged messages are missing in the cluster: entry %d of term %d was committed here, "+
			"but %s has another log, with entry %d of term %d. Probably another node runs with an old copy of its data",
			own.Index, own.Term, name, theirs.Index, theirs.Term),
		fmt.Sprintf("keep %s, which has the messages. "+
			"To go on with the data of the cluster, move it away and %s. "+
			"To go back to the data of this node, stop the others and use 'parley recover' here", n.cfg.Dir, n.cfg.rejoinAdvice()),
	}
}

// oldCopies holds the warnings about followers that came back with an old copy of their data while
// this node was the leader.
type oldCopies struct {
	mu    sync.Mutex
	texts map[string]time.Time // maps each warning to when it expires
}

func (o *oldCopies) add(text string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.texts == nil {
		o.texts = make(map[string]time.Time)
	}
	o.texts[text] = time.Now().Add(oldCopyWarningTTL)
}

// warnings returns the warnings about old copies that have not expired.
func (o *oldCopies) warnings() (all []warning) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.texts, func(_ string, until time.Time) bool { return time.Now().After(until) })
	for _, text := range slices.Sorted(maps.Keys(o.texts)) {
		all = append(all, warning{oldCopy, text})
	}
	return all
}

// onOldCopy warns that a follower has lost entries that it had acknowledged to this leader. Raft
// sends it those entries again.
func (n *Node) onOldCopy(id raft.ServerID, had, has uint64) {
	name := n.nameOf(id)
	text := fmt.Sprintf("%s runs with an old copy of its data: it had %d log entries and has %d; "+
		"it gets them again; find out who has set it back", name, had, has)
	n.log.Warn(text)
	n.metrics.oldCopies.WithLabelValues(name).Inc()
	n.oldCopies.add(text)
}
