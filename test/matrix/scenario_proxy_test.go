package matrix

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/lab/proxy"
)

// proxyScenarios returns the scenarios with faulty TCP connections. A proxy in front of each node's
// client port or peer port injects the faults.
func proxyScenarios() []scenario {
	return []scenario{
		{
			name:   "proxy-client-delay",
			fault:  "what clients send and get takes 50 ms longer each way, then 200 ms, for 8 s each",
			expect: "no pause in writing of more than 5 s",
			run: func(e *env) {
				p := startProxied(e, setup{linearizability: true}, clientSide)
				p.delay(8*time.Second, 5*time.Second, 50*time.Millisecond, 200*time.Millisecond)
			},
		},
		{
			name:   "proxy-peer-delay-50",
			fault:  "what nodes send each other takes 50 ms longer each way, for 15 s",
			expect: "no pause in writing of more than 10 s",
			run: func(e *env) {
				p := startProxied(e, setup{linearizability: true}, peerSide)
				p.delay(15*time.Second, commitsWithin, 50*time.Millisecond)
			},
		},
		{
			name:   "proxy-peer-delay-200",
			fault:  "the same with 200 ms, where nodes run with `--heartbeat-timeout 2s`",
			expect: "the same",
			run: func(e *env) {
				p := startProxied(e, setup{linearizability: true, args: []string{"--heartbeat-timeout", "2s"}}, peerSide)
				p.delay(15*time.Second, commitsWithin, 200*time.Millisecond)
			},
		},
		{
			name: "proxy-client-resets",
			fault: "client connections are reset, half of the time in the middle of a frame, about five times a second " +
				"for 15 s",
			run: func(e *env) { startProxied(e, setup{linearizability: true}, clientSide).resets(15 * time.Second) },
		},
		{
			name:  "proxy-peer-resets",
			fault: "the same with connections between nodes",
			run:   func(e *env) { startProxied(e, setup{linearizability: true}, peerSide).resets(15 * time.Second) },
		},
		{
			name: "proxy-client-half-open",
			fault: "all client connections to the leader stall for good, in one direction or in both, four times; new " +
				"ones work",
			expect: "commits within 10 s",
			run:    func(e *env) { halfOpen(e, clientSide) },
		},
		{
			name:   "proxy-peer-half-open",
			fault:  "the same with all connections that other nodes have opened to one node",
			expect: "the same",
			run:    func(e *env) { halfOpen(e, peerSide) },
		},
		{
			name:   "proxy-client-answers-lost",
			fault:  "commands arrive, their answers do not, and then the connections are reset, ten times",
			sample: true,
			run:    func(e *env) { startProxied(e, setup{linearizability: true}, clientSide).answersLost(10) },
		},
		{
			name:  "proxy-peer-answers-lost",
			fault: "the same between nodes",
			run:   func(e *env) { startProxied(e, setup{linearizability: true}, peerSide).answersLost(10) },
		},
	}
}

// side selects the connections that go through proxies: those of clients, or those between nodes.
type side string

const (
	clientSide side = "client"
	peerSide   side = "peer"
)

// proxied is a cluster behind proxies.
type proxied struct {
	e       *env
	side    side
	proxies map[string]*proxy.Proxy // by node name
}

// startProxied starts a cluster with proxies in front of its nodes.
func startProxied(e *env, s setup, whose side) *proxied {
	e.Helper()
	p := &proxied{e, whose, make(map[string]*proxy.Proxy)}
	at := make(map[string]string) // proxy address by node address
	s.prepare = func(c *local.Cluster) {
		for _, n := range c.Nodes() {
			behind := n.Client
			if whose == peerSide {
				behind = n.Peer
			}
			px, err := proxy.New(behind)
			if err != nil {
				e.Fatal(err)
			}
			e.Cleanup(px.Close)
			p.proxies[n.Name], at[behind] = px, px.Addr()
		}
	}
	s.configure = func(cfg *local.Config) {
		if whose == clientSide {
			cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if via := at[addr]; via != "" {
					addr = via
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
			return
		}
		cfg.Wrap = func(_ string, argv []string) []string {
			members := &argv[slices.Index(argv, "--members")+1]
			for addr, via := range at {
				*members = strings.Replace(*members, addr, via, 1)
			}
			return argv
		}
	}
	e.start(s)
	return p
}

func (p *proxied) setAll(f proxy.Fault) {
	for _, px := range p.proxies {
		px.Set(f)
	}
}

// pickRandom returns the proxy and the name of a random node.
func (p *proxied) pickRandom() (*proxy.Proxy, string) {
	n := p.e.Nodes()[p.e.rng.IntN(len(p.e.Nodes()))]
	return p.proxies[n.Name], n.Name
}

// kind returns the name under which a fault on this side is counted.
func (p *proxied) kind(what string) string { return fmt.Sprintf("%s %s", p.side, what) }

// delay applies each of the delays in by for the duration d. Commits must not pause for longer than
// most.
func (p *proxied) delay(d, most time.Duration, by ...time.Duration) {
	e := p.e
	for _, late := range by {
		e.fault(p.kind("delay "+late.String()), "")
		gap := e.longestGap(func() {
			p.setAll(proxy.Fault{Delay: late})
			time.Sleep(d)
		})
		e.remarks = append(e.remarks, fmt.Sprintf("longest pause with %v: %v", late, gap.Round(time.Millisecond)))
		if gap > most {
			e.Errorf("nothing was acknowledged for %v while everything took %v longer", gap, late)
		}
	}
	p.setAll(proxy.Fault{})
	e.healed()
}

// resets keeps breaking the connections of random nodes, for the duration d.
func (p *proxied) resets(d time.Duration) {
	e := p.e
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(e.randomDuration(50*time.Millisecond, 350*time.Millisecond)) {
		px, name := p.pickRandom()
		if e.rng.IntN(2) == 0 {
			e.fault(p.kind("connections torn"), "%s: %d", name, px.Tear())
		} else {
			e.fault(p.kind("connections reset"), "%s: %d", name, px.Reset())
		}
	}
	e.healed()
}

func halfOpen(e *env, whose side) {
	p := startProxied(e, setup{linearizability: true}, whose)
	for i := range 4 {
		n := e.leader()
		if whose == peerSide && i%2 == 1 {
			n = e.follower()
		}
		how := [][2]bool{{true, false}, {false, true}, {true, true}}[e.rng.IntN(3)]
		requests, answers := how[0], how[1]
		stalled := p.proxies[n.Name].Stall(requests, answers)
		e.fault(p.kind("connections half-open"), "%s: %d, requests %v, answers %v", n.Name, stalled, requests, answers)
		gap := e.longestGap(func() {
			time.Sleep(e.randomDuration(2*time.Second, 4*time.Second))
			e.load.AcksWithin(commitsWithin)
		})
		e.remarks = append(e.remarks, gap.Round(time.Millisecond).String())
		if gap > commitsWithin {
			e.Errorf("nothing was acknowledged for %v after connections with %s had become half-open", gap, n.Name)
		}
		e.load.AwaitAcks(500)
	}
	e.healed()
	for _, px := range p.proxies { // nodes would keep the stalled connections beyond the end of the run
		px.Reset()
	}
}

// answersLost passes commands on but withholds their answers, and then resets the connections. The
// senders cannot know the outcome, and must retry.
func (p *proxied) answersLost(times int) {
	e := p.e
	for range times {
		e.fault(p.kind("answers lost"), "")
		p.setAll(proxy.Fault{HoldAnswers: true})
		time.Sleep(e.randomDuration(20*time.Millisecond, 500*time.Millisecond))
		for _, px := range p.proxies {
			px.Reset()
		}
		p.setAll(proxy.Fault{})
		e.healed()
		if !e.load.AcksWithin(commitsWithin) {
			e.Fatalf("nothing is acknowledged %v after connections were reset", commitsWithin)
		}
		e.load.AwaitAcks(100 + e.rng.Int64N(400))
	}
}
