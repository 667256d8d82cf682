package transport

import (
	"net"
	"net/netip"
	"testing"
)

// through returns the Source of a connection from an address, given the trusted proxies.
func through(addr string, proxies ...string) Source {
	var trusted []netip.Prefix
	for _, p := range proxies {
		trusted = append(trusted, netip.MustParsePrefix(p))
	}
	return newSource(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr)), trusted)
}

func TestQuotaKey(t *testing.T) {
	for addr, want := range map[string]string{
		"10.0.0.1:99": "10.0.0.1", "[::ffff:10.0.0.1]:99": "10.0.0.1",
		"[2001:db8:1:2:3:4:5:6]:99": "2001:db8:1:2::/64", "[fe80::1%eth0]:99": "fe80::/64",
	} {
		if got := through(addr).QuotaKey(); got != want {
			t.Errorf("%s: %s, want %s", addr, got, want)
		}
		if got := through(addr, "::/0", "0.0.0.0/0").QuotaKey(); got != "" {
			t.Errorf("%s is a proxy, and has the quota key %s", addr, got)
		}
	}
	if got := SourceOf(&net.UnixAddr{Name: "@"}); got.QuotaKey() != "" || got.String() != "local" {
		t.Errorf("a socket of this host: %s with the quota key %q", got, got.QuotaKey())
	}
}

func TestOfRequest(t *testing.T) {
	const balancer = "[::ffff:10.0.0.1]:99"
	for _, c := range []struct {
		name, from string
		forwarded  []string
		key, log   string
	}{
		{"no proxy", "192.0.2.9:99", []string{"203.0.113.1"}, "192.0.2.9", "192.0.2.9:99"},
		{"no header", balancer, nil, "", "10.0.0.1:99"},
		{"one client", balancer, []string{"203.0.113.1"}, "203.0.113.1", "203.0.113.1"},
		{"what the client says does not count", balancer, []string{"203.0.113.1, 203.0.113.2"}, "203.0.113.2", "203.0.113.2"},
		{"on several lines", balancer, []string{"203.0.113.1", "203.0.113.2,10.0.0.2"}, "203.0.113.2", "203.0.113.2"},
		{"two proxies", balancer, []string{"203.0.113.2 , 10.0.0.7"}, "203.0.113.2", "203.0.113.2"},
		{"with ports", balancer, []string{"203.0.113.2:5, 10.0.0.7:6"}, "203.0.113.2", "203.0.113.2:5"},
		{"IPv6", balancer, []string{"2001:db8::1"}, "2001:db8::/64", "2001:db8::1"},
		{"IPv6 with a port", balancer, []string{"[2001:db8::1]:5"}, "2001:db8::/64", "[2001:db8::1]:5"},
		{"IPv4 in IPv6", balancer, []string{"203.0.113.2, ::ffff:10.0.0.7"}, "203.0.113.2", "203.0.113.2"},
		{"only proxies", balancer, []string{"10.0.0.8, 10.0.0.7"}, "", "10.0.0.8"},
		{"no address", balancer, []string{"203.0.113.2, unknown"}, "", "10.0.0.1:99"},
		{"an empty line", balancer, []string{""}, "", "10.0.0.1:99"},
	} {
		connection := through(c.from, "10.0.0.0/8")
		got := connection.OfRequest(c.forwarded)
		if got.QuotaKey() != c.key || got.String() != c.log {
			t.Errorf("%s: %s with the quota key %q, want %s and %q", c.name, got, got.QuotaKey(), c.log, c.key)
		}
		if again := got.OfRequest(nil); again.String() != c.log {
			t.Errorf("%s: then %s", c.name, again)
		}
	}
}
