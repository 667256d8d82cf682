package sim

import (
	"sync"
	"time"
)

// moment is a point in a change of the members that a random time would almost never hit.
type moment int

const (
	sendsConfiguration moment = iota // a leader is about to send a configuration that is not committed
	storesList                       // a node has stored a list with more or fewer keys, and has told nobody yet
)

// trap runs a function once, in the goroutine of the first node that reaches a moment.
type trap struct {
	at     moment
	do     func(host string)
	once   sync.Once
	sprung chan string // gets the host
}

// setTrap replaces the network's trap. do must not wait for anything.
func (n *Net) setTrap(at moment, do func(host string)) *trap {
	t := &trap{at: at, do: do, sprung: make(chan string, 1)}
	n.trap.Store(t)
	return t
}

// reach is called when the node on a host reaches a moment.
func (n *Net) reach(at moment, host string) {
	if t := n.trap.Load(); t != nil && t.at == at {
		t.once.Do(func() {
			t.do(host)
			t.sprung <- host
		})
	}
}

// await returns the host of the node that has sprung the trap. After limit, it disarms the trap and returns "".
func (t *trap) await(limit time.Duration) (host string) {
	timer := time.AfterFunc(limit, func() { t.once.Do(func() { t.sprung <- "" }) })
	defer timer.Stop()
	return <-t.sprung
}
