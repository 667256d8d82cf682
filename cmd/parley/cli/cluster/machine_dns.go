package cluster

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/server"
)

// lookupTimeout limits the lookup of one name at one server.
const lookupTimeout = 10 * time.Second

// parseAddress returns the value of --address as host:port.
func parseAddress(text, defaultPort string) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = strings.Trim(text, "[]"), defaultPort
	}
	ip, ipErr := netip.ParseAddr(host)
	number, portErr := strconv.ParseUint(port, 10, 16)
	if ipErr != nil && server.CheckDomain(strings.ToLower(host)) != nil || ip.IsUnspecified() || portErr != nil || number == 0 {
		return "", fmt.Errorf("%.200q must be an IP address or a host name, with or without a port, such as 203.0.113.7", text)
	}
	return net.JoinHostPort(host, port), nil
}

// defaultRoute has addresses from the ranges for documentation, to which only a default route leads.
var defaultRoute = []string{"198.51.100.1:7000", "[2001:db8::1]:7000"}

// guessAddress returns the address from which this machine would connect to the first host:port in
// toward that it has a route to. Without any route, it returns the address of some interface.
func guessAddress(toward []string) (ip netip.Addr, ok bool) {
	for _, addr := range toward {
		conn, err := net.DialTimeout("udp", addr, lookupTimeout) // this sends nothing to addr
		if err != nil {
			continue
		}
		ip = conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		conn.Close()
		if ip.IsGlobalUnicast() {
			return ip, true
		}
	}
	if all := interfaceAddresses(); len(all) > 0 {
		return all[0], true
	}
	return netip.Addr{}, false
}

// interfaceAddresses returns this machine's addresses, apart from loopback and link-local ones.
func interfaceAddresses() (all []netip.Addr) {
	networks, _ := net.InterfaceAddrs() // without them, the caller asks for --address
	for _, network := range networks {
		if prefix, err := netip.ParsePrefix(network.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			all = append(all, prefix.Addr())
		}
	}
	return all
}

// sharedAddressSpace is for carrier-grade NAT (RFC 6598), and for overlay networks such as Tailscale.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// isPublic reports whether ip is an address on the internet.
func isPublic(ip netip.Addr) bool {
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !sharedAddressSpace.Contains(ip)
}

func isPublicIPv4(ip netip.Addr) bool { return ip.Is4() && isPublic(ip) }

// dnsCheck compares the DNS records of a cluster with the addresses of this machine. Its findings are
// only advice: behind NAT or a load balancer, nobody but the certificate authority can tell what is right.
type dnsCheck struct {
	own    []netip.Addr // this machine's addresses, that for the other nodes first
	lookup func(ctx context.Context, host string) []netip.Addr
}

// newDNSCheck returns the check for a machine that the other nodes reach at peerAddr.
func newDNSCheck(ctx context.Context, peerAddr string) dnsCheck {
	host, _, _ := net.SplitHostPort(peerAddr)
	return dnsCheck{own: append(lookupHost(ctx, host), interfaceAddresses()...), lookup: lookupHost}
}

// clientAddr returns the address to suggest for this machine's records. Nodes may use a private network
// among themselves, so it prefers a public IPv4 address.
func (d dnsCheck) clientAddr() netip.Addr {
	switch public := slices.IndexFunc(d.own, isPublicIPv4); {
	case len(d.own) == 0:
		return netip.MustParseAddr("127.0.0.1")
	case public >= 0 && !isPublic(d.own[0]):
		return d.own[public]
	}
	return d.own[0]
}

// mayBeOwn reports whether ip is an address of this machine, or may be forwarded to it by NAT.
func (d dnsCheck) mayBeOwn(ip netip.Addr) bool {
	return slices.Contains(d.own, ip) || isPublicIPv4(ip) && d.behindNAT()
}

func (d dnsCheck) behindNAT() bool {
	return slices.ContainsFunc(d.own, netip.Addr.Is4) && !slices.ContainsFunc(d.own, isPublicIPv4)
}

// problem says what is wrong with the records of a name, or returns "". They may point to this machine,
// and to the addresses in others.
func (d dnsCheck) problem(ctx context.Context, name string, others []netip.Addr) string {
	found := d.lookup(ctx, name)
	if len(found) == 0 {
		return name + " has no address in DNS yet"
	}
	for _, ip := range found {
		if !d.mayBeOwn(ip) && !slices.Contains(others, ip) {
			return fmt.Sprintf("%s points to %s, but this machine has %s: change or delete that %s record",
				name, ip, d.clientAddr(), recordType(ip))
		}
	}
	return ""
}

// pointsElsewhere reports whether a name has records, and none of them is for this machine.
func (d dnsCheck) pointsElsewhere(ctx context.Context, name string) bool {
	found := d.lookup(ctx, name)
	return len(found) > 0 && !slices.ContainsFunc(found, d.mayBeOwn)
}

func recordType(ip netip.Addr) string {
	if ip.Is4() {
		return "A"
	}
	return "AAAA"
}

// formatRecords returns indented lines of a zone file that point the names to ip.
func formatRecords(ip netip.Addr, names ...string) (text string) {
	width := 0
	for _, name := range names {
		width = max(width, len(name)+1)
	}
	for _, name := range names {
		text += fmt.Sprintf("    %-*s  %s  %s\n", width, name+".", recordType(ip), ip)
	}
	return text
}

// lookupHost returns the addresses of a host, or none. It prefers the answer of the zone's own name
// server, as certificate authorities do: a resolver can remember for an hour that a record was missing.
func lookupHost(ctx context.Context, host string) []netip.Addr {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}
	}
	if direct := authoritativeResolver(ctx, host); direct != nil {
		if found := lookupWith(ctx, direct, host+"."); len(found) > 0 {
			return found
		}
	}
	return lookupWith(ctx, net.DefaultResolver, host)
}

// authoritativeResolver returns a resolver that asks a name server of the host's zone, or nil.
func authoritativeResolver(ctx context.Context, host string) *net.Resolver {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	for zone := host; strings.Contains(zone, "."); _, zone, _ = strings.Cut(zone, ".") {
		servers, _ := net.DefaultResolver.LookupNS(ctx, zone+".") // most names are no zones
		if len(servers) == 0 {
			continue
		}
		return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(servers[0].Host, "53"))
		}}
	}
	return nil
}

// lookupWith returns the sorted addresses of a host. It omits loopback, which /etc/hosts often has for
// the machine's own name.
func lookupWith(ctx context.Context, resolver *net.Resolver, host string) (found []netip.Addr) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	all, _ := resolver.LookupNetIP(ctx, "ip", host) // the caller reports a name without addresses
	for _, ip := range all {
		if !ip.IsLoopback() {
			found = append(found, ip.Unmap())
		}
	}
	slices.SortFunc(found, netip.Addr.Compare)
	return found
}
