package push

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

func TestOnlyAddressesOnTheInternetArePublic(t *testing.T) {
	for want, addresses := range map[bool]string{
		true: "1.2.3.4 100.128.0.1 ::ffff:1.2.3.4 64:ff9b::1.2.3.4 2a00::1",
		false: `0.0.0.0 0.1.2.3 127.0.0.2 10.0.0.5 172.31.0.1 192.168.1.1 169.254.169.254 100.100.100.200 198.19.0.1
			224.0.0.1 240.0.0.1 255.255.255.255 :: ::1 ::10.0.0.5 ::ffff:10.0.0.5 ::ffff:100.64.0.1 64:ff9b::10.0.0.5
			64:ff9b:1::1 2002:a00:5:: 2001::1 fd00::1 fe80::1 fec0::1 ff02::1 2a00::1%eth0`,
	} {
		for address := range strings.FieldsSeq(addresses) {
			if got := isPublic(netip.MustParseAddr(address)); got != want {
				t.Errorf("isPublic(%s) = %t", address, got)
			}
		}
	}
}

func TestPublicHostCannotLeadIntoTheNodesNetwork(t *testing.T) {
	for name, c := range map[string]struct {
		url, addresses string
		proxy          *url.URL
		want           error
	}{
		"plain HTTP":          {"http://localhost/", "1.2.3.4", nil, errNotHTTPS},
		"another port":        {"https://localhost:8443/", "1.2.3.4", nil, errNotHTTPS},
		"a proxy":             {"https://localhost/", "1.2.3.4", &url.URL{Scheme: "http", Host: "localhost:1"}, errProxy},
		"one private address": {"https://ntfy.invalid/", "1.2.3.4 fd00::1", nil, errNotPublic},
		"DNS rebinding":       {"https://localhost/", "1.2.3.4", nil, errNotPublic},
	} {
		lookUp := func(context.Context, string, string) (all []netip.Addr, _ error) {
			for address := range strings.FieldsSeq(c.addresses) {
				all = append(all, netip.MustParseAddr(address))
			}
			return all, nil
		}
		client := http.Client{Transport: newPublicTransport(lookUp, http.ProxyURL(c.proxy))}
		if _, err := client.Get(c.url); describeError(err) != c.want.Error() {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestOpenConnectionIsNotUsedOnceRootNoLongerTrustsItsHost(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	state, err := fsm.NewInMemory(fsm.Config{})
	if err != nil {
		t.Fatal(err)
	}
	w := &world{T: t, clock: new(clusterClock), state: state, actors: map[string]*parley.Actor{"admin": {Root: true}}}
	client := newClient(Config{State: state})
	defer client.CloseIdleConnections()

	w.policy(parley.PushHosts(server.Listener.Addr().String()), false)
	resp, err := client.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	readBody(resp)
	w.policy("", false)
	if _, err := client.Get(server.URL); !errors.Is(err, errNotHTTPS) {
		t.Errorf("got %v, want %v", err, errNotHTTPS)
	}
}
