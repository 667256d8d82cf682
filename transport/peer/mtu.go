package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

// Some paths drop large packets without telling the sender: an MTU black hole (RFC 2923). Heartbeats still
// pass, but entries and TLS handshakes do not, because they fill whole packets. So after a timeout, a node
// tries handshakes with several maximum segment sizes (MSS), and keeps the largest that works. The size
// applies to both directions of a connection. It is not always set, because small segments cost throughput
// on long lines.

// segmentSizes are the sizes to try, the largest first. 0 leaves the choice to the kernel. The others fit
// into the smallest packets that every IPv6 path and every IPv4 host must accept.
var segmentSizes = []int{0, 1220, 536}

const (
	// mtuRounds is how often in a row only a smaller size must work. Random loss seldom does that.
	mtuRounds = 3
	// mtuGrace is how long a larger size may take after a smaller one has worked, in addition to that one's time.
	mtuGrace = 250 * time.Millisecond
	// After an examination, a path is left alone for mtuPauseFactor times as long as that took, up to mtuMaxPause.
	// On a congested path, examinations cause further timeouts.
	mtuPauseFactor = 10
	mtuMaxPause    = 10 * time.Second
	// mtuRecheck is how often a path that needs small segments is tried with larger ones again.
	mtuRecheck = 30 * time.Second
)

// paths has the addresses that are being examined, or need small segments. The zero value is ready, and safe
// for concurrent use.
type paths struct {
	mu  sync.Mutex
	all map[string]path // by address; it has a key while a goroutine runs examinePath for that address
}

// path is what is known about the way to an address.
type path struct {
	segmentSize int             // 0 for the default
	current     context.Context // done when segmentSize has changed
	retire      context.CancelFunc
}

func newPath(segmentSize int) path {
	current, retire := context.WithCancel(context.Background())
	return path{segmentSize, current, retire}
}

func (p *paths) get(addr string) path {
	p.mu.Lock()
	defer p.mu.Unlock()
	if known, ok := p.all[addr]; ok {
		return known
	}
	return path{current: context.Background()}
}

// add adds an address, and reports whether it is new.
func (p *paths) add(addr string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.all[addr]; ok {
		return false
	}
	if p.all == nil {
		p.all = make(map[string]path)
	}
	p.all[addr] = newPath(0)
	return true
}

// set changes the segment size of an address that has been added.
func (p *paths) set(addr string, segmentSize int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.all[addr].retire()
	p.all[addr] = newPath(segmentSize)
}

func (p *paths) remove(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.all, addr)
}

// Warnings returns a line for operators for each path that drops large packets.
func (n *Network) Warnings() (lines []string) {
	for _, name := range n.trusted().Names() {
		for _, addr := range n.addrs.addrs(name) {
			if size := n.paths.get(addr).segmentSize; size != 0 {
				lines = append(lines, fmt.Sprintf("large packets get lost on the way to or from %s at %s, so it uses segments "+
					"of %d bytes: lower the MTU of the machines to that of the path, or let ICMP pass", name, addr, size))
			}
		}
	}
	return lines
}

// suspectPath has the path to an address examined, unless that happens already. It does not block.
func (n *Network) suspectPath(addr string) {
	if canLimitSegments && n.paths.add(addr) {
		n.spawn(func() { n.examinePath(addr) })
	}
}

// examinePath finds the segment size for an address. If that is not the default, it goes on checking for as
// long as the address is in use.
func (n *Network) examinePath(addr string) {
	defer n.paths.remove(addr)
	for {
		begun := time.Now()
		if size, found := n.findSegmentSize(addr); found && size != n.paths.get(addr).segmentSize {
			n.changeSegmentSize(addr, size)
		}
		if n.paths.get(addr).segmentSize == 0 {
			pause.For(n.ctx, min(mtuPauseFactor*time.Since(begun), mtuMaxPause))
			return
		}
		if !pause.For(n.ctx, mtuRecheck) || !slices.Contains(n.dialedAddrs(), addr) {
			return
		}
	}
}

// changeSegmentSize sets the size for an address, and closes the connections that have another one. Their
// users dial again.
func (n *Network) changeSegmentSize(addr string, size int) {
	n.paths.set(addr, size)
	n.closeConns(func(c *conn) bool { return c.addr == addr && c.raw.segmentSize != size })
	// The cause may be near this machine. Other paths would show that only when they are needed, in a failover.
	for _, other := range n.dialedAddrs() {
		n.suspectPath(other)
	}
}

// dialedAddrs returns the address of each open connection that this node has dialed.
func (n *Network) dialedAddrs() (addrs []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if !c.inbound {
			addrs = append(addrs, c.addr)
		}
	}
	return addrs
}

// findSegmentSize returns the largest segment size that works for an address. found is false if none does.
func (n *Network) findSegmentSize(addr string) (size int, found bool) {
	best := len(segmentSizes)
	for round := 0; round < mtuRounds && best > 0; round++ {
		winner := n.raceSegmentSizes(addr)
		if winner == len(segmentSizes) {
			return 0, false
		}
		best = min(best, winner)
	}
	return segmentSizes[best], true
}

// raceSegmentSizes begins a handshake with each size at the same time, so that a far or busy node delays them
// all alike. It returns the lowest index in segmentSizes that has worked, or their number if none has.
func (n *Network) raceSegmentSizes(addr string) (best int) {
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	var handshakes sync.WaitGroup
	var mu sync.Mutex
	begun, padded := time.Now(), withPaddedHello(n.tls)
	best = len(segmentSizes)
	for i, size := range segmentSizes {
		handshakes.Go(func() {
			_, raw, err := n.connectWith(ctx, addr, padded, size, farFactor*n.cfg.DialTimeout, func(*tls.Conn) error { return nil })
			if err != nil {
				return
			}
			raw.Close()
			if i == 0 {
				cancel()
			}
			time.AfterFunc(time.Since(begun)+mtuGrace, cancel)
			mu.Lock()
			defer mu.Unlock()
			best = min(best, i)
		})
	}
	handshakes.Wait()
	return best
}

// withPaddedHello returns a configuration whose first message fills even a jumbo frame of 9,000 bytes. The padding
// is a list of application protocols, which nodes ignore. With small segments it takes more packets, so random
// loss favors the large ones. The answer is not padded, so the way back is tested only up to about 1,500 bytes.
func withPaddedHello(cfg *tls.Config) *tls.Config {
	const longestName, names = 255, 36
	padded := cfg.Clone()
	padded.NextProtos = slices.Repeat([]string{strings.Repeat("x", longestName)}, names)
	return padded
}
