package transport

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Source says who has opened a connection or made a request. All gateways log clients by it, and
// limit them by its [Source.Share].
//
// It is a [net.Addr], so a connection can carry it as its RemoteAddr.
type Source struct {
	addr netip.AddrPort // invalid: the client is at a socket without an IP address
	// proxies are the trusted ones. They are nil if the client has connected without a proxy.
	proxies []netip.Prefix
}

// SourceOf returns who is at the other end of a connection with this RemoteAddr.
func SourceOf(a net.Addr) Source {
	switch a := a.(type) {
	case Source:
		return a
	case *net.TCPAddr:
		return Source{addr: unmap(a.AddrPort())}
	}
	return Source{}
}

// newSource is SourceOf with the trusted proxies. A client that is none of them has connected without one.
func newSource(a net.Addr, trusted []netip.Prefix) Source {
	s := SourceOf(a)
	s.proxies = trusted
	if !s.isProxy() {
		s.proxies = nil
	}
	return s
}

// unmap returns the IPv4 address for an IPv6 address that contains one. A port for all addresses
// has only IPv6 addresses. It also removes the zone, because no network contains an address with one.
func unmap(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

// QuotaKey returns whose share of a node the client uses. That is an IPv4 address, or the first 64 bits
// of an IPv6 address, because a host can use all addresses that begin with them.
//
// It is "" for a proxy, which may have any number of clients, and for a socket without an IP address.
// They have no limit of their own.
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

// Proxied returns whether there is a proxy between the client and the node. Then the node's TCP
// connection says nothing about the client.
func (s Source) Proxied() bool { return s.proxies != nil }

// isProxy returns whether the address is that of a trusted proxy.
func (s Source) isProxy() bool {
	return slices.ContainsFunc(s.proxies, func(p netip.Prefix) bool { return p.Contains(s.addr.Addr()) })
}

// OfRequest returns who has made a request on the connection. forwarded are the lines of its header
// X-Forwarded-For. Each proxy appends the address of its client, so the last address that is no
// trusted proxy counts. Clients can write anything before it.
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
		if s.addr = unmap(addr); !s.isProxy() {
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

// MarshalText makes logs in JSON show the same as others.
func (s Source) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
