package transport_test

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/lab/testtls"
	"github.com/parley-chat/parley/transport"
)

func TestStalledClientDoesNotHoldTheHandshakeTurn(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		r, client := overTLS(t, transport.Config{HandshakeTimeout: time.Hour, Protocols: []transport.Protocol{{Handle: echo}}})
		r.dial().Write([]byte{22, 3, 1}) // stalls within its ClientHello
		stalling := client.Clone()
		stalling.MaxVersion = version
		stalling.VerifyConnection = func(tls.ConnectionState) error { // the server now waits for this client
			return tls.Client(r.dial(), client).Handshake()
		}
		if err := tls.Client(r.dial(), stalling).Handshake(); err != nil {
			t.Errorf("while a client of %s stalls: %v", tls.VersionName(version), err)
		}
	}
}

func TestHandshakeWithoutATurnIsRefusedAndOtherAddressesAreServed(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4)) // two turns at a time
	const slow = "slow"
	server, client := testtls.Configs(t)
	hasTurn, proceed := make(chan struct{}), make(chan struct{})
	server.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if hello.ServerName == slow {
			close(hasTurn)
			<-proceed
		}
		return nil, nil
	}
	ln, err := transport.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := start(t, transport.New(transport.Config{
		HandshakeTimeout: 3 * time.Second,
		Protocols:        []transport.Protocol{{Handle: echo}},
		TrustedProxies:   []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")},
	}), transport.NewTLSListener(ln, server))
	dialFrom := func(address string) net.Conn {
		nc := r.dial()
		fmt.Fprintf(nc, "PROXY TCP4 %s 192.0.2.9 1 2\r\n", address)
		return nc
	}
	connects := func(address string) bool { return answers(tls.Client(dialFrom(address), client)) }

	var running sync.WaitGroup
	defer running.Wait()
	holder := tls.Client(dialFrom("192.0.2.1"), &tls.Config{ServerName: slow})
	running.Go(func() { _ = holder.Handshake() }) // it only has to occupy the turn
	<-hasTurn
	if connects("192.0.2.1") {
		t.Error("an address got a second turn while it had one")
	}
	if !connects("192.0.2.2") {
		t.Error("another address got no turn")
	}
	close(proceed)
	wait.Until(t, "a handshake after the overload", func() bool { return connects("192.0.2.1") })
}
