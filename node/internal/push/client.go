package push

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"syscall"
)

// newClient returns the HTTP client for push services. It follows no redirects, because they could
// lead to a host that the policy does not allow.
func newClient(cfg Config) *http.Client {
	transport := cfg.transport
	if transport == nil {
		transport = &policyTransport{
			trusts:  func(host string) bool { return cfg.State.Policy().PushHosts.Trusts(host) },
			trusted: newTransport(),
			public:  newPublicTransport(net.DefaultResolver.LookupNetIP, http.ProxyFromEnvironment),
		}
	}
	return &http.Client{
		Transport: transport, Timeout: postTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func newTransport() *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.MaxIdleConnsPerHost = 32
	t.MaxResponseHeaderBytes = 16 << 10
	// Pings detect a dead HTTP/2 connection, which all retries would otherwise keep using.
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: postTimeout, PingTimeout: postTimeout}
	return t
}

// policyTransport prevents server-side request forgery (SSRF): only the hosts that root trusts can be
// inside the nodes' network. The two kinds of hosts have separate pools of connections, so that a host
// cannot keep using an unchecked connection when it loses that trust. See ADR 137.
type policyTransport struct {
	trusts          func(host string) bool
	trusted, public *http.Transport
}

func (t *policyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.trusts(r.URL.Host) {
		return t.trusted.RoundTrip(r)
	}
	return t.public.RoundTrip(r)
}

// CloseIdleConnections is called by the method of http.Client with the same name.
func (t *policyTransport) CloseIdleConnections() {
	t.trusted.CloseIdleConnections()
	t.public.CloseIdleConnections()
}

// hostRefusal is why a node does not connect to a host that root does not trust. Users see its text.
type hostRefusal string

const (
	errNotHTTPS  hostRefusal = "the URL does not use https on port 443"
	errNotPublic hostRefusal = "the host has an address that is not public"
	errProxy     hostRefusal = "a proxy keeps the node from checking the host's address"
)

func (e hostRefusal) Error() string { return string(e) + ", so only root on a node can allow it" }

// newPublicTransport returns a transport that connects only with https to port 443 of hosts whose addresses
// are all public. proxyFor says which requests the operator wants to pass through a proxy.
func newPublicTransport(
	lookUp func(ctx context.Context, network, host string) ([]netip.Addr, error),
	proxyFor func(*http.Request) (*url.URL, error),
) *http.Transport {
	t := newTransport()
	t.Proxy = func(r *http.Request) (*url.URL, error) {
		if r.URL.Scheme != "https" || r.URL.Port() != "" {
			return nil, errNotHTTPS
		}
		// A proxy would resolve the name itself, and going around it would evade the operator's rules.
		if proxy, err := proxyFor(r); proxy != nil || err != nil {
			return nil, errProxy
		}
		return nil, nil
	}
	dialer := &net.Dialer{Timeout: postTimeout, Control: checkDestination}
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		addresses, err := lookUp(ctx, "ip", host)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(addresses, func(ip netip.Addr) bool { return !isPublic(ip) }) {
			return nil, errNotPublic
		}
		return dialer.DialContext(ctx, network, address)
	}
	return t
}

// checkDestination checks the address to which a socket is about to connect. The dialer resolves the name
// again, and may get another answer than the check before it (DNS rebinding).
func checkDestination(_, address string, _ syscall.RawConn) error {
	destination, err := netip.ParseAddrPort(address)
	if err != nil || !isPublic(destination.Addr()) {
		return errNotPublic
	}
	return nil
}

var (
	globalIPv6 = netip.MustParsePrefix("2000::/3")
	nat64      = netip.MustParsePrefix("64:ff9b::/96") // followed by an IPv4 address (RFC 6052)

	// specialPurpose has the ranges that are not on the internet, although package netip calls them global
	// and not private. Most are in IANA's registries of special-purpose addresses (RFC 6890).
	specialPurpose = []netip.Prefix{
		netip.MustParsePrefix("0.0.0.0/8"),        // this network
		netip.MustParsePrefix("100.64.0.0/10"),    // carrier-grade NAT, and overlay networks
		netip.MustParsePrefix("168.63.129.16/32"), // the host of a virtual machine at Azure
		netip.MustParsePrefix("192.0.0.0/24"),     // protocol assignments
		netip.MustParsePrefix("192.0.2.0/24"),     // documentation
		netip.MustParsePrefix("192.88.99.0/24"),   // 6to4 relays
		netip.MustParsePrefix("198.18.0.0/15"),    // benchmarks
		netip.MustParsePrefix("198.51.100.0/24"),  // documentation
		netip.MustParsePrefix("203.0.113.0/24"),   // documentation
		netip.MustParsePrefix("240.0.0.0/4"),      // reserved
		netip.MustParsePrefix("2001::/23"),        // protocol assignments, such as Teredo
		netip.MustParsePrefix("2001:db8::/32"),    // documentation
		netip.MustParsePrefix("2002::/16"),        // 6to4, which can hold any IPv4 address
		netip.MustParsePrefix("3fff::/20"),        // documentation
	}
)

// isPublic reports whether ip is an address on the internet.
func isPublic(ip netip.Addr) bool {
	ip = ip.Unmap()
	if nat64.Contains(ip) {
		ip = netip.AddrFrom4([4]byte(ip.AsSlice()[12:]))
	}
	if !ip.IsGlobalUnicast() || ip.IsPrivate() || ip.Is6() && !globalIPv6.Contains(ip) {
		return false
	}
	return !slices.ContainsFunc(specialPurpose, func(p netip.Prefix) bool { return p.Contains(ip) })
}
