package peer

import (
	"slices"
	"sync"
)

// addrBook has the addresses of the other nodes. The zero value is ready, and safe for
// concurrent use.
type addrBook struct {
	mu      sync.Mutex
	entries map[string]nodeAddrs
}

// nodeAddrs are the addresses of one node; "" means unknown.
type nodeAddrs struct {
	fixed   string // from the command line
	learned string // from the cluster
	good    string // whichever of fixed and learned worked last
}

func (b *addrBook) setFixed(name, addr string) {
	b.update(name, func(e *nodeAddrs) { e.fixed = addr })
}

// setLearned records the address that the cluster has for a node, and reports whether it is new.
func (b *addrBook) setLearned(name, addr string) bool {
	return b.update(name, func(e *nodeAddrs) { e.learned = addr })
}

// setGood records the address at which a node was reached.
func (b *addrBook) setGood(name, addr string) {
	b.update(name, func(e *nodeAddrs) { e.good = addr })
}

func (b *addrBook) update(name string, change func(*nodeAddrs)) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.entries == nil {
		b.entries = make(map[string]nodeAddrs)
	}
	old := b.entries[name]
	e := old
	change(&e)
	if e.good != e.fixed && e.good != e.learned {
		e.good = "" // it is no longer one of the two
	}
	b.entries[name] = e
	return e != old
}

// addrs returns the addresses to try, the one that worked last first.
func (b *addrBook) addrs(name string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.entries[name]
	var list []string
	for _, a := range []string{e.good, e.learned, e.fixed} {
		if a != "" && !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	return list
}

// reached returns the address at which a node was reached, or else all that are known.
func (b *addrBook) reached(name string) []string {
	b.mu.Lock()
	good := b.entries[name].good
	b.mu.Unlock()
	if good != "" {
		return []string{good}
	}
	return b.addrs(name)
}
