package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
)

// TestClientsUsePlainTCP checks that the client port refuses Multipath TCP. Only for plain TCP does
// the kernel report how much a client has received.
func TestClientsUsePlainTCP(t *testing.T) {
	v := &server{settings: Settings{ClientListen: "127.0.0.1:0", ClientPlaintext: true}, log: slog.New(slog.DiscardHandler)}
	ln, err := v.listenClients()
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	var d net.Dialer
	d.SetMultipathTCP(true)
	client, err := d.DialContext(t.Context(), "tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if multi, err := accepted.(*net.TCPConn).MultipathTCP(); multi || err != nil {
		t.Errorf("multipath %v, %v", multi, err)
	}
}

// TestStopWithoutMajority: a login that waits for a majority does not keep the node from shutting down gracefully.
func TestStopWithoutMajority(t *testing.T) {
	err := stopDuringLogin(t, time.Second)
	// The login takes half of the time, and a busy machine may need more than the rest.
	for drain := 2 * time.Second; drain <= 8*time.Second && errors.Is(err, context.DeadlineExceeded); drain *= 2 {
		err = stopDuringLogin(t, drain)
	}
	if err != nil {
		t.Error(err)
	}
}

// stopDuringLogin returns what Run returns.
func stopDuringLogin(t *testing.T, drain time.Duration) error {
	s := DefaultSettings()
	s.Open = true
	s.Node.Name, s.Node.Dir = "n1", t.TempDir()
	taken := map[int]bool{}
	for _, addr := range []*string{&s.ClientListen, &s.PeerListen, &s.OpsListen, &s.IRCListen} {
		port, err := local.FreePort("127.0.0.1", taken)
		if err != nil {
			t.Fatal(err)
		}
		taken[port] = true
		*addr = fmt.Sprint("127.0.0.1:", port)
	}
	s.Node.ClientAddr, s.ClientPlaintext, s.DrainTimeout = s.ClientListen, true, drain
	s.Peers = map[string]string{"n1": s.PeerListen, "n2": "127.0.0.1:1"}
	s.JoinSecret = "the secret of this test"
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- Run(ctx, slog.New(slog.DiscardHandler), s) }()
	var nc net.Conn
	for nc == nil {
		select {
		case err := <-ended:
			t.Fatal(err)
		case <-time.After(10 * time.Millisecond): // between attempts
			nc, _ = net.Dial("tcp", s.IRCListen)
		}
	}
	defer nc.Close()
	fmt.Fprint(nc, "NICK\r\nNICK ann\r\nUSER ann 0 * ann\r\n")
	if _, err := nc.Read(make([]byte, 1)); err != nil { // the answer to the first line
		t.Fatal(err)
	}
	stop()
	return <-ended
}
