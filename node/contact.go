package node

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/node/internal/store"
)

// storeContactEvery is how often an idle node stores the time of its last successful probe. After a crash,
// the time that it states for its data can be too early by that much. In a busy cluster, the timestamps of
// the entries say it.
const storeContactEvery = 5 * time.Minute

// contact is this node's [store.Contact]. In memory, it may be newer than on disk.
type contact struct {
	upToDate atomic.Int64 // in Unix seconds
	replaced atomic.Bool

	mu     sync.Mutex    // held while replaced changes, and while the contact is stored
	stored store.Contact // what is on disk
}

func (n *Node) loadContact() (err error) {
	c := &n.contact
	c.stored, err = n.store.Contact()
	c.upToDate.Store(c.stored.UpToDate.Unix())
	c.replaced.Store(c.stored.Replaced)
	return err
}

// upToDate returns the latest time, in the cluster's clock and in whole seconds, at which this node's
// state is known to have included every acknowledged command. The timestamp of an applied entry is such
// a time, because what was acknowledged before it precedes it in the log.
func (n *Node) upToDate() time.Time {
	return time.Unix(max(n.contact.upToDate.Load(), n.fsm.Now().Unix()), 0)
}

// storeContactIfDue stores the time of the last contact seldom while there is a leader, and once more when
// the leader is lost. If the cluster's clocks are set back, so is the time.
func (n *Node) storeContactIfDue() {
	if n.leader.Load().ID == "" {
		n.storeContact(0)
	} else {
		n.storeContact(storeContactEvery)
	}
}

// storeContact stores the time of the last contact, if a restart would otherwise lose more than slack,
// or state a time that is too late.
func (n *Node) storeContact(slack time.Duration) {
	c := &n.contact
	c.mu.Lock()
	defer c.mu.Unlock()
	upToDate := n.upToDate()
	tooEarly := upToDate.Sub(c.stored.UpToDate) > slack && upToDate.Sub(n.fsm.Now()) > slack
	if tooEarly || c.stored.UpToDate.After(upToDate) {
		n.storeContactLocked()
	}
}

// setReplaced records durably whether the cluster goes on without this node's data.
func (n *Node) setReplaced(replaced bool) {
	n.contact.mu.Lock()
	defer n.contact.mu.Unlock()
	n.setReplacedLocked(replaced)
}

func (n *Node) setReplacedLocked(replaced bool) {
	if !n.stopping.Load() && n.contact.replaced.Swap(replaced) != replaced {
		n.storeContactLocked()
	}
}

// exitReplaced makes the node exit with err, and remember that it was replaced. It holds the lock until
// the node is stopping, so that a leader of the old data cannot clear the mark in between.
func (n *Node) exitReplaced(err error) {
	n.contact.mu.Lock()
	defer n.contact.mu.Unlock()
	n.setReplacedLocked(true)
	n.fatal(err)
}

func (n *Node) storeContactLocked() {
	if n.Err() != nil { // a node that has failed writes nothing more
		return
	}
	c := &n.contact
	c.stored = store.Contact{UpToDate: n.upToDate(), Replaced: c.replaced.Load()}
	_ = n.store.SetContact(c.stored) // an error makes the node exit anyway
}
