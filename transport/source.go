package transport

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Source identifies the client behind a connection or a request. Gateways use it in logs, and charge
// quotas to its [Source.QuotaKey].
//
// It is a [net.Addr], so a connection can carry it as its RemoteAddr.
type Source struct {
	addr netip.AddrPort // invalid if the client has no IP address, as on a Unix socket
	// proxies are the networks of the trusted proxies, or nil if the client has connected directly.
	proxies []netip.Prefix
}

// SourceOf returns the Source for a connection's RemoteAddr.
func SourceOf(a net.Addr) Source {
	switch a := a.(type) {
	case Source:
		return a
	case *net.TCPAddr:
		return Source{addr: unmap(a.AddrPort())}
	}
	return Source{}
}

// newSource is like SourceOf, but marks the source as proxied if it is one of the trusted proxies.
func newSource(a net.Addr, trusted []netip.Prefix) Source {
	s := SourceOf(a)
	s.proxies = trusted
	if !s.isProxy() {
		s.proxies = nil
	}
	return s
}

// unmap converts an IPv4-mapped IPv6 address, as a dual-stack listener reports it, to plain IPv4. It
// also strips the zone, because no [netip.Prefix] contains an address with one.
func unmap(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

// QuotaKey returns the key to which the client's use of the node is charged: its IPv4 address, or the
// /64 prefix of its IPv6 address, because one host can use a whole /64.
//
// The key is "" for a proxy, which may have any number of clients, and for a socket without an IP
// address. These have no quota of their own.
func (s Source) QuotaKey() string {
	ip := s.addr.Addr()
	switch {
	case !ip.IsValid() || s.isProxy():
		return ""
	case ip.Is4():
		return ip.String()
	}
	return netip.PrefixFrom(ip, 64).Masked().String()
}

// Proxied reports whether there is a proxy between the client and the node. If so, the state of the
// node's TCP connection says nothing about the client.
func (s Source) Proxied() bool { return s.proxies != nil }

// isProxy reports whether the address is that of a trusted proxy.
func (s Source) isProxy() bool {
	return slices.ContainsFunc(s.proxies, func(p netip.Prefix) bool { return p.Contains(s.addr.Addr()) })
}

// OfRequest returns the client behind an HTTP request on this connection. forwarded holds the values of
// its X-Forwarded-For header. Each proxy appends the address of its own client, so the rightmost
// address that is not a trusted proxy counts. The client can forge anything to the left of that.
func (s Source) OfRequest(forwarded []string) Source {
	if !s.isProxy() || len(forwarded) == 0 {
		return s
	}
	hops := strings.Split(strings.Join(forwarded, ","), ",")
	for _, hop := range slices.Backward(hops) {
		hop = strings.TrimSpace(hop)
		addr, err := netip.ParseAddrPort(hop) // some proxies add the port
		if err != nil {
			ip, err := netip.ParseAddr(hop)
			if err != nil {
				return s
			}
			addr = netip.AddrPortFrom(ip, 0)
		}
		s.addr = unmap(addr)
		if !s.isProxy() {
			return s
		}
	}
	return s
}

// Network implements [net.Addr].
func (s Source) Network() string { return "tcp" }

// String returns the client's address for logs. It has a port if that is known.
func (s Source) String() string {
	switch {
	case !s.addr.IsValid():
		return "local"
	case s.addr.Port() == 0:
		return s.addr.Addr().String()
	}
	return s.addr.String()
}

// MarshalText implements [encoding.TextMarshaler], so that JSON logs show the same text as String.
func (s Source) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
