// Package netns makes networks on this machine whose links can be cut. Each host is a
// network namespace. In a [Net], all hosts are connected to a switch in another namespace. In a
// [WAN], they are connected by long lines with delay, loss and limited bandwidth. The networks
// have no connection to the network of the machine.
//
// The namespaces are anonymous, so the kernel deletes them when this process and the processes
// in them have exited, even after a crash.
//
// Package netns needs Linux, root, and the programs ip, nft, tc and nsenter (Debian: iproute2,
// nftables, util-linux). A WAN needs /dev/net/tun and ss instead of nft and tc.
package netns

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
)

// ErrUnavailable means that this machine cannot make networks. Tests that need one are
// skipped.
var ErrUnavailable = errors.New("netns: this machine cannot make network namespaces")

// Net is a network of hosts. Its methods may be called concurrently.
type Net struct {
	Hosts

	mu sync.Mutex // held while rules change
	sw *space
}

// Fault disturbs what one host sends to another.
type Fault struct {
	From, To string // hosts; "": all
	// Loss is the percentage of frames that are dropped. 0 means all of them.
	Loss int
	// MTU, if not 0, restricts the fault to IP packets of more than this many bytes. The sender gets no
	// ICMP message, so this is a path MTU black hole. It cannot be combined with Refuse.
	MTU int
	// Refuse makes the receiver reject frames instead of dropping them, as a firewall does: TCP
	// with a reset, other protocols with "port unreachable".
	Refuse bool
}

// Cut returns the faults that cut the link between a and b in both directions.
func Cut(a, b string) []Fault { return []Fault{{From: a, To: b}, {From: b, To: a}} }

// Split returns the faults that cut all links between two groups of hosts.
func Split(side, other []string) (faults []Fault) {
	for _, a := range side {
		for _, b := range other {
			faults = append(faults, Cut(a, b)...)
		}
	}
	return faults
}

func (f Fault) String() string {
	what := "cut"
	switch {
	case f.Refuse:
		what = "refused"
	case f.Loss > 0:
		what = fmt.Sprintf("%d %% lost", f.Loss)
	}
	if f.MTU > 0 {
		what += fmt.Sprintf(" above %d bytes", f.MTU)
	}
	all := func(host string) string {
		if host == "" {
			return "*"
		}
		return host
	}
	return all(f.From) + "→" + all(f.To) + " " + what
}

// New makes a network. Hosts have names of at most 15 letters and digits.
func New(hosts ...string) (*Net, error) {
	n := new(Net)
	if err := n.create(hosts, "ip", "nft", "tc", "nsenter"); err != nil {
		return nil, err
	}
	if err := n.build(); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// build makes the switch and plugs the hosts in.
func (n *Net) build() error {
	var err error
	if n.sw, err = newSpace(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	// Nothing but IPv4 and ARP, so that an idle network is silent.
	plan := "link set lo up\nlink add name sw type bridge stp_state 0 forward_delay 0 mcast_snooping 0\nlink set dev sw addrgenmode none up\n"
	for _, host := range n.names {
		plan += fmt.Sprintf("link add name %s type veth peer name eth0 netns %s\n", host, n.spaces[host].path())
		plan += fmt.Sprintf("link set dev %s addrgenmode none master sw up\n", host)
	}
	if err := n.sw.run(plan, "ip", "-batch", "-"); err != nil {
		return wrapUnavailable(err)
	}
	for _, host := range n.names {
		// With segmentation offload, the switch would see many TCP segments as one large frame.
		plan := fmt.Sprintf("link set lo up\naddr add %s/24 dev eth0\nlink set eth0 addrgenmode none gso_max_segs 1 up\n", n.Addr(host))
		if err := n.spaces[host].run(plan, "ip", "-batch", "-"); err != nil {
			return err
		}
	}
	return wrapUnavailable(n.Set())
}

// wrapUnavailable wraps err in ErrUnavailable if it shows that a privilege or a kernel feature is missing.
func wrapUnavailable(err error) error {
	for _, said := range []string{"Operation not permitted", "not supported", "Unknown device type"} {
		if err != nil && strings.Contains(err.Error(), said) {
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
	return err
}

// Close removes the network, once the processes that run in it have ended.
func (n *Net) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return errors.Join(n.sw.close(), n.remove())
}

// Set replaces all faults of the network at one moment. Without arguments it repairs the
// network. Faults with Refuse begin a moment later.
func (n *Net) Set(faults ...Fault) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	var cuts strings.Builder
	refusals := make(map[string]*strings.Builder)
	for _, host := range n.names {
		refusals[host] = &strings.Builder{}
	}
	for _, f := range faults {
		for _, host := range []string{f.From, f.To} {
			if host != "" && !slices.Contains(n.names, host) {
				return fmt.Errorf("netns: no host %s", host)
			}
		}
		if f.Loss < 0 || f.Loss > 100 {
			return fmt.Errorf("netns: %d %% loss: must be 0 to 100", f.Loss)
		}
		if f.MTU < 0 || f.MTU > 0 && f.Refuse {
			return fmt.Errorf("netns: MTU %d: must not be negative, and must be 0 with Refuse", f.MTU)
		}
		if !f.Refuse {
			fmt.Fprintf(&cuts, "%s drop\n", n.match(f))
			continue
		}
		for host, rules := range refusals {
			if f.To != "" && f.To != host {
				continue
			}
			from := ""
			if f.From != "" {
				from = "ip saddr " + n.Addr(f.From)
			}
			fmt.Fprintf(rules, "%s meta iifname eth0 meta l4proto tcp reject with tcp reset\n%s meta iifname eth0 reject\n", from, from)
		}
	}
	errs := []error{n.sw.run(table("bridge", "forward", cuts.String()), "nft", "-f", "-")}
	for host, rules := range refusals {
		if err := n.spaces[host].setRefusals(rules.String()); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// match returns the part of an nftables rule that selects the frames that f affects.
func (n *Net) match(f Fault) (m string) {
	if f.From != "" {
		m += "iifname " + f.From + " "
	}
	if f.To != "" {
		m += "oifname " + f.To + " "
	}
	if f.MTU > 0 {
		m += fmt.Sprintf("ip length > %d ", f.MTU)
	}
	if f.Loss > 0 && f.Loss < 100 {
		m += fmt.Sprintf("numgen random mod 100 < %d ", f.Loss)
	}
	return m + "counter"
}

// table returns an nft script that atomically replaces a table with a single chain.
func table(family, hook, rules string) string {
	return fmt.Sprintf("add table %[1]s lab\ndelete table %[1]s lab\ntable %[1]s lab {\nchain faults {\ntype filter hook %[2]s priority 0; policy accept\n%[3]s}\n}\n",
		family, hook, rules)
}

// Dropped returns how many frames were lost since the last Set.
func (n *Net) Dropped() (frames int, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	out, err := n.sw.output("", "nft", "list", "table", "bridge", "lab")
	for _, rule := range strings.Split(out, "\n") {
		if _, rest, ok := strings.Cut(rule, "counter packets "); ok {
			var k int
			_, _ = fmt.Sscan(rest, &k)
			frames += k
		}
	}
	return frames, err
}

// Limit limits what a host sends to all others, in kbit/s (0 = unlimited). Frames that
// would wait for more than 400 ms are lost.
func (n *Net) Limit(host string, kbit int) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := n.spaces[host]
	if kbit == 0 {
		return s.run("", "tc", "qdisc", "delete", "dev", "eth0", "root")
	}
	return s.run("", "tc", "qdisc", "replace", "dev", "eth0", "root", "tbf",
		"rate", fmt.Sprintf("%dkbit", kbit), "burst", "3200", "latency", "400ms")
}

// space is one network namespace.
type space struct {
	ns       *os.File
	refusals string // the nftables rules that are installed in it
}

// path returns the path by which other processes can enter the namespace while this one runs.
func (s *space) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), s.ns.Fd()) }

func (s *space) close() error {
	if s == nil {
		return nil
	}
	return s.ns.Close()
}

// setRefusals replaces the host's own rules if they change.
func (s *space) setRefusals(rules string) error {
	if rules == s.refusals {
		return nil
	}
	if err := s.run(table("inet", "input", rules), "nft", "-f", "-"); err != nil {
		return err
	}
	s.refusals = rules
	return nil
}

// run runs a program in the namespace.
func (s *space) run(stdin string, argv ...string) error {
	_, err := s.output(stdin, argv...)
	return err
}

// output runs a program in the namespace, and returns its combined stdout and stderr.
func (s *space) output(stdin string, argv ...string) (string, error) {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin = strings.NewReader(stdin)
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	var err error
	if enter := s.do(func() { err = cmd.Start() }); enter != nil {
		return "", enter
	}
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return "", fmt.Errorf("netns: %s: %w: %s", strings.Join(argv, " "), err, strings.TrimSpace(out.String()))
	}
	return out.String(), nil
}
