package sim

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Net is a network in memory. Each host has a name, and at most one process that listens, its
// [Port]. Every message takes time: that of a LAN, plus the delay of a long line if there is one.
// Each direction of a link can be slow, lossy or cut.
//
// The network behaves as TCP does. The messages of one connection arrive once and in order.
// Those of different connections can overtake each other. A message that was sent during a
// cut may arrive after the cut, long after its sender has timed out. Each message of Raft
// has a connection of its own, and may arrive twice.
type Net struct {
	keys *ledger
	trap atomic.Pointer[trap]

	mu    sync.Mutex
	rng   *rand.Rand
	ports map[string]*Port
	links map[[2]string]*link
	sites map[string]string // maps a host to the one beside which it stands
	stats map[string]int    // messages by fate
	deaf  map[string]bool   // the hosts that get no answers to their joins
}

// link is one direction between two hosts.
type link struct {
	delay time.Duration // added to each message, with jitter
	slow  time.Duration // added to each message, at most
	loss  float64       // fraction of the messages that TCP retransmits
	twice float64       // fraction of Raft's messages that arrive twice
	held  chan struct{} // not nil: messages wait until it is closed
	cuts  int           // number of cuts at this time
	broke chan struct{} // closed when all connections are reset
}

// The times of a healthy network, and of TCP.
const (
	fastest     = 100 * time.Microsecond
	ordinary    = 2 * time.Millisecond
	resend      = 200 * time.Millisecond // until a lost segment is sent again
	idleTimeout = 3 * time.Second        // timeout of a connection without messages
	rpcTimeout  = 10 * time.Second       // timeout of a message of Raft
)

// jitter is the largest random addition to the delay of a long line, as a fraction of it.
const jitter = 0.05

// NewNet returns a network without hosts.
func NewNet(rng *rand.Rand) *Net {
	return &Net{
		rng: rng, ports: make(map[string]*Port), links: make(map[[2]string]*link),
		sites: make(map[string]string), stats: make(map[string]int), deaf: make(map[string]bool), keys: newLedger(),
	}
}

// link returns one direction. mu is held.
func (n *Net) link(from, to string) *link {
	key := [2]string{from, to}
	l := n.links[key]
	if l == nil {
		l = &link{broke: make(chan struct{})}
		n.links[key] = l
	}
	return l
}

// port returns the port of a host, or nil if no process listens there.
func (n *Net) port(host string) *Port {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ports[host]
}

// SetDelay puts a long line between two hosts: each message takes oneWay longer, in both directions,
// and up to 5 % more. It may be called at any time.
func (n *Net) SetDelay(a, b string, oneWay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link(a, b).delay = oneWay
	n.link(b, a).delay = oneWay
}

// Colocate puts a host beside another one, so that it has the same long lines. It does not share
// that host's faults.
func (n *Net) Colocate(host, beside string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sites[host] = beside
}

// Cut holds all messages in one direction until the returned function is called.
func (n *Net) Cut(from, to string) (repair func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.link(from, to)
	if l.cuts++; l.cuts == 1 {
		l.held = make(chan struct{})
	}
	return sync.OnceFunc(func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		if l.cuts--; l.cuts == 0 {
			close(l.held)
			l.held = nil
		}
	})
}

// Isolate cuts the links between a host and some others, in both directions.
func (n *Net) Isolate(host string, others []string) (repair func()) {
	var repairs []func()
	for _, other := range others {
		repairs = append(repairs, n.Cut(host, other), n.Cut(other, host))
	}
	return func() {
		for _, repair := range repairs {
			repair()
		}
	}
}

// LoseJoinAnswers loses the answers to a host's requests to join, after these have had their effect.
func (n *Net) LoseJoinAnswers(host string) (repair func()) {
	set := func(deaf bool) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.deaf[host] = deaf
	}
	set(true)
	return func() { set(false) }
}

func (n *Net) losesJoinAnswers(host string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.deaf[host]
}

// Slow makes one direction slower by up to d until the returned function is called.
func (n *Net) Slow(from, to string, d time.Duration) (repair func()) {
	return n.change(from, to, func(l *link) { l.slow = d }, func(l *link) { l.slow = 0 })
}

// Lose delays a fraction of the messages, as if TCP had to retransmit them.
func (n *Net) Lose(from, to string, fraction float64) (repair func()) {
	return n.change(from, to, func(l *link) { l.loss = fraction }, func(l *link) { l.loss = 0 })
}

// Repeat makes a fraction of Raft's messages arrive twice.
func (n *Net) Repeat(from, to string, fraction float64) (repair func()) {
	return n.change(from, to, func(l *link) { l.twice = fraction }, func(l *link) { l.twice = 0 })
}

// repeats decides whether a message of Raft arrives twice, and how much later.
func (n *Net) repeats(from, to string) (after time.Duration, again bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.link(from, to); l.twice == 0 || n.rng.Float64() >= l.twice {
		return 0, false
	}
	n.stats["repeated"]++
	return time.Duration(n.rng.Int64N(int64(500 * time.Millisecond))), true
}

func (n *Net) change(from, to string, do, undo func(*link)) (repair func()) {
	with := func(f func(*link)) {
		n.mu.Lock()
		defer n.mu.Unlock()
		f(n.link(from, to))
	}
	with(do)
	return func() { with(undo) }
}

// Reset breaks all connections from one host to another.
func (n *Net) Reset(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.link(from, to)
	close(l.broke)
	l.broke = make(chan struct{})
}

// fate is what happens to a message.
type fate string

const (
	arrives fate = "arrived"
	late    fate = "arrived after a cut" // possibly after the sender has timed out
	lost    fate = "lost in a cut"
)

// transit is what lies ahead of a message that has just been sent.
type transit struct {
	delay    time.Duration
	cut      <-chan struct{} // not nil: the message waits until it is closed
	survives bool            // the message arrives after the cut
}

// depart decides the transit of a message that is sent now.
func (n *Net) depart(from, to string) transit {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.link(from, to)
	d := fastest + time.Duration(n.rng.Int64N(int64(ordinary-fastest)))
	line := n.link(cmp.Or(n.sites[from], from), cmp.Or(n.sites[to], to)).delay
	d += line + time.Duration(jitter*n.rng.Float64()*float64(line))
	if l.slow > 0 {
		d += time.Duration(n.rng.Int64N(int64(l.slow)))
	}
	for again := resend; l.loss > 0 && n.rng.Float64() < l.loss && again < 8*resend; again *= 2 {
		d += again
	}
	return transit{delay: d, cut: l.held, survives: n.rng.IntN(2) == 0}
}

// outlastCut sleeps until the cut is repaired and the message has arrived, unless it is lost.
func (t transit) outlastCut() fate {
	<-t.cut
	if !t.survives {
		return lost
	}
	time.Sleep(t.delay)
	return late
}

// carry sleeps for the transit time of a message, and returns what happened to it. During a cut,
// the message waits for the repair, and is then lost half of the time.
func (n *Net) carry(from, to string) fate {
	t := n.depart(from, to)
	time.Sleep(t.delay)
	f := arrives
	if t.cut != nil {
		f = t.outlastCut()
	}
	n.count(string(f))
	return f
}

// count adds one to a statistic.
func (n *Net) count(what string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stats[what]++
}

// broken returns a channel that is closed when the connections between two hosts are reset.
func (n *Net) broken(from, to string) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.link(from, to).broke
}

// Stats returns the number of messages by their fate.
func (n *Net) Stats() map[string]int {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make(map[string]int)
	for k, v := range n.stats {
		all[k] = v
	}
	return all
}

// Hosts returns the hosts with a process, except some.
func (n *Net) Hosts(except []string) (names []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for name := range n.ports {
		if !slices.Contains(except, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// KillAll closes the connections of all processes.
func (n *Net) KillAll() {
	n.mu.Lock()
	var all []*Port
	for _, p := range n.ports {
		all = append(all, p)
	}
	n.mu.Unlock()
	for _, p := range all {
		p.Kill()
	}
}
