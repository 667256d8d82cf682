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

// A machine may get an old copy of its disk back. Its data is sound, but the node has forgotten
// entries that it had confirmed, and perhaps a vote. So a majority could elect a leader that lacks
// acknowledged messages. No node can notice that alone. These rules are for all nodes:
//
//   - After its start, a node asks the others for the ends of their logs. It votes for no candidate
//     that lacks a committed entry. For some seconds, it votes for no older log at all. So the node
//     that has the messages leads.
//   - A node does not let a leader replace entries that it has applied. It stops and keeps its data.
//   - A leader remembers what each node has confirmed. It warns if a node has lost some of that.
//
// See docs/adr/0085.

const (
	// askPeersTimeout is the maximum time after the start in which a node does not vote because it waits
	// for answers.
	askPeersTimeout = time.Second
	// lastEntryTTL is the time in which the last entry of another node counts. That entry may never have
	// been committed, and its node may be lost.
	lastEntryTTL = 3 * time.Second
	// oldCopyWarningTTL is the time in which operators are told of an old copy.
	oldCopyWarningTTL = 24 * time.Hour
)

// voteGuard decides which votes this node may give, and whether it may be a candidate.
type voteGuard struct {
	mu        sync.Mutex
	open      bool          // the other nodes have answered, or askPeersTimeout has passed
	term      uint64        // the latest term of another node: this node may have voted in it
	committed store.EntryID // the newest entry that another node has applied
	last      store.EntryID // the newest entry of another node, until lastUntil
	lastUntil time.Time
}

var errVoteWithheld = errors.New("another node has a newer log than the candidate, or has not been asked yet")

// check returns an error if this node must not vote for a log in a term. The term is 0 for a pre-vote.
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

// askPeers asks each other node once for the end of its log. It ends when all have answered.
func (n *Node) askPeers(ctx context.Context) {
	peers := serverNames(n.servers())
	if len(peers) == 0 { // this copy may be from before the node was in the cluster
		peers = slices.Clone(n.cfg.Members)
	}
	majority, against := len(peers)/2+1, 0
	peers = slices.DeleteFunc(peers, func(name string) bool { return name == n.cfg.Name })
	for wait := 10 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		ask, cancel := context.WithTimeout(ctx, askPeersTimeout)
		identities := n.identifyAll(ask, peers)
		cancel()
		for name, id := range identities {
			n.voteGuard.learn(id)
			// The leader of a later term has all committed entries, so there is no later term before them.
			own := n.store.EntryID(min(id.Committed.Index, n.raft.LastIndex()))
			if own.Term > id.Committed.Term || twoLeaders(own, id.Committed) {
				if against++; against == majority { // otherwise this node could lead, and the majority would stop
					n.fatal(n.errMissing(own, name, id.Committed))
					return
				}
			}
		}
		n.voteGuard.mu.Lock()
		n.voteGuard.open = true
		n.voteGuard.mu.Unlock()
		peers = slices.DeleteFunc(peers, func(name string) bool { _, ok := identities[name]; return ok })
		if len(peers) == 0 || !pause.For(ctx, wait) {
			return
		}
	}
}

// twoLeaders reports whether two leaders in one term have made different entries.
func twoLeaders(a, b store.EntryID) bool {
	return a.Index == b.Index && a.Term == b.Term && a.Sum != b.Sum && a.Sum != 0 && b.Sum != 0
}

// checkLeaderLog stops this node if the log of the leader of a term lacks an entry that was applied here.
func (n *Node) checkLeaderLog(leader string, term uint64, theirs store.EntryID) error {
	committed := n.store.Committed() // first, because the log may change meanwhile
	applied := max(n.fsm.Applied(), committed.Index)
	own := n.store.EntryID(theirs.Index)
	if own.Index == 0 { // it was deleted after a checkpoint, or has not arrived yet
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

func (n *Node) errMissing(own store.EntryID, name string, theirs store.EntryID) error {
	return &adviceError{
		fmt.Errorf("acknowledged messages are missing in the cluster: entry %d of term %d was committed here, but %s has another log, with entry %d of term %d. Probably another node runs with an old copy of its data",
			own.Index, own.Term, name, theirs.Index, theirs.Term),
		fmt.Sprintf("keep %s, which has the messages. To go on with the data of the cluster, move it away and start this node with --join. To go back to the data of this node, stop the others and use 'parley recover' here", n.cfg.Dir),
	}
}

// oldCopies are the old copies that this node has noticed as the leader.
type oldCopies struct {
	mu    sync.Mutex
	texts map[string]time.Time // what operators are told, until then
}

func (o *oldCopies) add(text string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.texts == nil {
		o.texts = make(map[string]time.Time)
	}
	o.texts[text] = time.Now().Add(oldCopyWarningTTL)
}

// warnings returns what operators must know.
func (o *oldCopies) warnings() (all []warning) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.texts, func(_ string, until time.Time) bool { return time.Now().After(until) })
	for _, text := range slices.Sorted(maps.Keys(o.texts)) {
		all = append(all, warning{oldCopy, text})
	}
	return all
}

// onOldCopy is called when a server lacks entries that it had confirmed to this leader. The server gets
// them again from Raft.
func (n *Node) onOldCopy(id raft.ServerID, had, has uint64) {
	name := n.nameOf(id)
	text := fmt.Sprintf("%s runs with an old copy of its data: it had %d log entries and has %d; it gets them again; find out who has set it back", name, had, has)
	n.log.Warn(text)
	n.metrics.oldCopies.WithLabelValues(name).Inc()
	n.oldCopies.add(text)
}
