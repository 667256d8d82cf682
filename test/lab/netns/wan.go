package netns

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// WAN is a network of hosts that are far apart: each pair of hosts has a [Line] of its own.
// Its methods may be called concurrently, and panic for a host that does not exist.
//
// Not every kernel has netem, so each host has a tun device, and this process carries the IP packets
// between them. TCP's handshakes, slow start and retransmissions are therefore real. The hosts use
// CUBIC, Linux's default congestion control, whatever this machine is set to. If this process has to
// wait for a CPU, packets are late: see [Traffic.Late].
//
// A WAN has a goroutine for each host and for each direction of a line. Close ends them.
type WAN struct {
	Hosts

	ports      map[string]*port
	closed     chan struct{}
	goroutines sync.WaitGroup
}

// port is where a host is connected to its lines.
type port struct {
	tun      *os.File
	isolated atomic.Bool
	routes   map[byte]*route // by the last byte of the receiver's address
}

// route is one direction of a line.
type route struct {
	to       *port
	inFlight chan packet // in the order of arrival

	mu      sync.Mutex
	shaper  shaper
	traffic Traffic
}

type packet struct {
	data    []byte
	arrival time.Time
}

// Traffic counts what a host has sent. Packets that were dropped because of [WAN.Isolate] are left out.
type Traffic struct {
	Packets int64 // lost ones included
	Bytes   int64 // of those packets, IP headers included
	Lost    int64 // packets lost at random or at a full queue
	Late    int64 // packets that this process delivered more than [LateAfter] behind their time
}

// LateAfter is the delay from which a packet counts as [Traffic.Late].
const LateAfter = 5 * time.Millisecond

const (
	mtu = 1500
	// maxInFlight bounds the packets on a route. It is enough for 1 Gbit/s with a delay of 190 ms.
	maxInFlight = 1 << 14
)

// NewWAN makes a network in which all lines are the zero [Line]. Hosts have names of at most 15
// letters and digits. The error is [ErrUnavailable] if this machine cannot make it.
func NewWAN(hosts ...string) (*WAN, error) {
	w := &WAN{ports: make(map[string]*port), closed: make(chan struct{})}
	if err := w.create(hosts, "ip", "ss", "nsenter"); err != nil {
		return nil, err
	}
	for _, host := range hosts {
		if err := w.plugIn(host); err != nil {
			return nil, errors.Join(err, w.Close())
		}
	}
	for _, from := range w.ports {
		for i, host := range hosts {
			if to := w.ports[host]; to != from {
				r := &route{to: to, inFlight: make(chan packet, maxInFlight)}
				from.routes[byte(i+1)] = r
				w.goroutines.Go(func() { r.deliver(w.closed) })
			}
		}
		w.goroutines.Go(from.forward)
	}
	return w, nil
}

// plugIn gives a host its tun device and its address.
func (w *WAN) plugIn(host string) error {
	tun, err := w.spaces[host].openTun("eth0")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	w.ports[host] = &port{tun: tun, routes: make(map[byte]*route)}
	plan := []string{
		"link set lo up",
		fmt.Sprintf("addr add %s/24 dev eth0", w.Addr(host)),
		// The long queue keeps the device from dropping a burst before this process has read it.
		fmt.Sprintf("link set eth0 addrgenmode none mtu %d txqueuelen 10000 up", mtu),
		fmt.Sprintf("route replace %s0/24 dev eth0 congctl cubic", subnet),
	}
	return wrapUnavailable(w.spaces[host].run(strings.Join(plan, "\n")+"\n", "ip", "-batch", "-"))
}

// Close disconnects the hosts. They are removed once the processes that run in them have exited.
// It must be called only once.
func (w *WAN) Close() error {
	close(w.closed)
	var errs []error
	for _, p := range w.ports {
		errs = append(errs, p.tun.Close())
	}
	w.goroutines.Wait()
	return errors.Join(append(errs, w.remove())...)
}

// SetLine changes the line between two different hosts. Packets in flight are not affected.
func (w *WAN) SetLine(a, b string, line Line) {
	for _, r := range []*route{w.route(a, b), w.route(b, a)} {
		r.mu.Lock()
		r.shaper.Line = line
		r.mu.Unlock()
	}
}

// Isolate cuts all lines of a host silently: packets from and to it vanish, and nobody gets an
// error. What it has sent before still arrives. The host can still reach itself.
func (w *WAN) Isolate(host string) { w.port(host).isolated.Store(true) }

// Reconnect undoes [WAN.Isolate].
func (w *WAN) Reconnect(host string) { w.port(host).isolated.Store(false) }

// Reset aborts all TCP connections between two hosts, as a firewall does that has lost its state.
// The sockets of a fail at once, and b gets a reset over the line. It returns the number of connections,
// which is 0 if the kernel lacks CONFIG_INET_DIAG_DESTROY.
func (w *WAN) Reset(a, b string) (connections int, err error) {
	out, err := w.spaces[a].output("", "ss", "--kill", "--tcp", "--numeric", "--no-header", "dst", w.Addr(b))
	return strings.Count(out, w.Addr(b)+":"), err
}

// Sent returns what a host has sent to all others since the network was made.
func (w *WAN) Sent(host string) (sum Traffic) {
	for _, r := range w.port(host).routes {
		r.mu.Lock()
		sum.Packets += r.traffic.Packets
		sum.Bytes += r.traffic.Bytes
		sum.Lost += r.traffic.Lost
		sum.Late += r.traffic.Late
		r.mu.Unlock()
	}
	return sum
}

func (w *WAN) port(host string) *port {
	p := w.ports[host]
	if p == nil {
		panic("netns: no host " + host)
	}
	return p
}

func (w *WAN) route(from, to string) *route {
	r := w.port(from).routes[byte(slices.Index(w.names, to)+1)]
	if r == nil {
		panic("netns: no line from " + from + " to " + to)
	}
	return r
}

// forward puts the packets that the host sends on their routes, until its device is closed.
func (p *port) forward() {
	const headerSize = 20 // of IPv4, without options; it ends with the receiver's address
	buf := make([]byte, mtu)
	for {
		n, err := p.tun.Read(buf)
		if err != nil {
			return
		}
		isIPv4 := n >= headerSize && buf[0]>>4 == 4
		if !isIPv4 || p.isolated.Load() {
			continue
		}
		if r := p.routes[buf[headerSize-1]]; r != nil {
			r.send(buf[:n])
		}
	}
}

// send puts a copy of a packet in flight, unless the line loses it.
func (r *route) send(data []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.traffic.Packets++
	r.traffic.Bytes += int64(len(data))
	arrival, ok := r.shaper.schedule(time.Now(), len(data))
	if !ok || len(r.inFlight) == cap(r.inFlight) {
		r.traffic.Lost++
		return
	}
	r.inFlight <- packet{slices.Clone(data), arrival}
}

// deliver hands each packet to the receiver at its time of arrival, until closed is closed.
func (r *route) deliver(closed <-chan struct{}) {
	for {
		var p packet
		select {
		case p = <-r.inFlight:
		case <-closed:
			return
		}
		if wait := time.Until(p.arrival); wait > 0 {
			select {
			case <-time.After(wait):
			case <-closed:
				return
			}
		}
		if r.to.isolated.Load() {
			continue
		}
		if time.Since(p.arrival) > LateAfter {
			r.mu.Lock()
			r.traffic.Late++
			r.mu.Unlock()
		}
		_, _ = r.to.tun.Write(p.data) // a packet that the receiver refuses is lost
	}
}
