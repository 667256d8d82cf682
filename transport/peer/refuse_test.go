package peer

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/internal/wait"
)

// forged returns a certificate with the given public key. Its holder signs with another key.
func forged(t testing.TB, public crypto.PublicKey, signer crypto.Signer) *tls.Config {
	t.Helper()
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, signer)
	must(t, err)
	return &tls.Config{
		Certificates:       []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: signer}},
		InsecureSkipVerify: true, ClientAuth: tls.RequestClientCert,
	}
}

// impostors are TLS configurations that do not prove that their holder is n2.
func impostors(t testing.TB) map[string]*tls.Config {
	p256, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	tls12 := tlsOf("n2")
	tls12.MinVersion, tls12.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	return map[string]*tls.Config{
		"unknown key":         tlsOf("n9"),
		"key of another node": tlsOf("n3"),
		"only the public key": forged(t, keyOf("n2").Public(), keyOf("n9").PrivateKey),
		"another kind of key": forged(t, p256.Public(), p256),
		"TLS 1.2":             tls12,
	}
}

// rpc returns the bytes of a real RPC of Raft's transport.
func rpc(t testing.TB) []byte {
	t.Helper()
	var buf bytes.Buffer
	a, b := net.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer b.Close() // instead of an answer
		request := make([]byte, 4<<10)
		n, _ := b.Read(request) // Raft writes it at once
		buf.Write(request[:n])
	}()
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: oneConn{a}, Timeout: wait.Timeout, MaxRPCsInFlight: 1,
		Logger: hclogger((&logs{}).logger()),
	})
	var resp raft.RequestVoteResponse
	if err := trans.RequestVote("id", "n", &raft.RequestVoteRequest{Term: 7}, &resp); err == nil {
		t.Fatal("the pipe granted its vote")
	}
	a.Close()
	trans.Close()
	<-done
	if buf.Len() < 10 {
		t.Fatalf("only %d bytes of Raft", buf.Len())
	}
	return buf.Bytes()
}

// oneConn is a raft.StreamLayer that dials one connection.
type oneConn struct{ c net.Conn }

func (o oneConn) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) { return o.c, nil }
func (o oneConn) Accept() (net.Conn, error)                                { return nil, net.ErrClosed }
func (o oneConn) Close() error                                             { return nil }
func (o oneConn) Addr() net.Addr                                           { return nodeAddr("x") }

// knock connects to n with cfg, sends all data at once, and reads until n closes the
// connection.
func knock(t testing.TB, n *Network, cfg *tls.Config, send []byte) {
	t.Helper()
	raw, err := net.Dial("tcp", n.Addr().String())
	must(t, err)
	defer raw.Close()
	var c net.Conn = raw
	if cfg != nil {
		c = tls.Client(raw, cfg)
	}
	c.Write(send) // may fail: whether it was let in is seen at the other end
	drainUntilClosed(t, c)
}

// A connection that is not from a node must reach neither Raft nor the handler. It is
// closed, and the log gets one line.
func TestNonNodesAreRefused(t *testing.T) {
	raftBytes := rpc(t)
	good, bad := tlsOf("n2"), impostors(t)
	intro := func(p preface) []byte {
		var b bytes.Buffer
		must(t, p.write(&b))
		return append(b.Bytes(), raftBytes...)
	}
	hello := intro(preface{kind: kindRaft, from: "n2"})

	type knocker struct {
		cfg  *tls.Config
		send []byte
		want string // in the log line
	}
	newer := bytes.Clone(hello)
	newer[len(magic)] = version + 1
	knockers := map[string]knocker{
		"clear text":           {nil, append([]byte("create u2\n"), raftBytes...), "not look like a TLS handshake"},
		"no certificate":       {&tls.Config{InsecureSkipVerify: true}, hello, "certificate"},
		"TLS 1.2":              {bad["TLS 1.2"], hello, "version"},
		"unknown key":          {bad["unknown key"], hello, "not in the list of nodes"},
		"key of another node":  {bad["key of another node"], hello, "says that it is"},
		"only the public key":  {bad["only the public key"], hello, "invalid signature"},
		"another kind of key":  {bad["another kind of key"], hello, "not have the key of a Parley node"},
		"no preface":           {good, append(bytes.Clone(raftBytes), make([]byte, 20)...), "not that of a Parley node"},
		"newer version":        {good, newer, "version 2"},
		"unknown purpose":      {good, intro(preface{kind: 77, from: "n2"}), "kind 77"},
		"our own key":          {tlsOf("n1"), intro(preface{kind: kindRaft, from: "n1"}), "uses the key of this one"},
		"nothing claimed":      {good, intro(preface{kind: kindRaft}), "says that it is"},
		"forward, unknown key": {bad["unknown key"], intro(preface{kind: kindForward, from: "n2"}), "not in the list of nodes"},
		"files, unknown key":   {bad["unknown key"], intro(preface{kind: kindFiles, from: "n2"}), "not in the list of nodes"},
		"Raft after a join":    {bad["unknown key"], append(intro(preface{kind: kindJoin}), make([]byte, 64)...), "join"},
	}
	for name, k := range knockers {
		t.Run(name, func(t *testing.T) {
			n1, log := listen(t, "n1")
			rec := &recorder{}
			n1.Serve(Handler{Service: rec})
			count := answerRaft(t, n1)
			knock(t, n1, k.cfg, k.send)
			eventually(t, "a line in the log", func() bool { return len(log.lines("peer port refused")) > 0 })
			if lines := log.lines("peer port refused"); len(lines) != 1 || !strings.Contains(lines[0], k.want) {
				t.Errorf("logged %q, want one line with %q", lines, k.want)
			}
			must(t, n1.Close())
			if count() != 0 || len(rec.started()) != 0 {
				t.Error("what it sent was decoded")
			}
		})
	}

	t.Run("a node is accepted", func(t *testing.T) { // or all of the above would mean nothing
		n1, log := listen(t, "n1")
		count := answerRaft(t, n1)
		raw, err := net.Dial("tcp", n1.Addr().String())
		must(t, err)
		defer raw.Close()
		c := tls.Client(raw, good)
		_, err = c.Write(hello)
		must(t, err)
		_, err = readAnswer(c)
		must(t, err)
		eventually(t, "the RPC arrives", func() bool { return count() == 1 })
		if lines := log.lines("level=WARN"); len(lines) != 0 {
			t.Errorf("logged %q", lines)
		}
	})
}

// A server without the key of the node must get nothing, not even the preface.
func TestImpostorsAreNotSpokenTo(t *testing.T) {
	for name, cfg := range impostors(t) {
		t.Run(name, func(t *testing.T) {
			heard, addr := impostor(t, cfg)
			n1, _ := listen(t, "n1", func(c *Config) { c.Addrs = map[string]string{"n2": addr} })
			if err := vote(n1, "n2"); err == nil {
				t.Error("Raft got an answer")
			}
			if _, err := n1.Peer("n2").Call(t.Context(), "m", []byte("secret")); err == nil {
				t.Error("a call was answered")
			}
			if err := n1.Probe(t.Context(), trust.Node{Name: "n2", Key: keyOf("n2").ID()}); err == nil {
				t.Error("the probe has found n2")
			}
			must(t, n1.Close())
			if got := heard(); len(got) != 0 {
				t.Errorf("it was told %q", got)
			}
		})
	}
	t.Run("the node gets a preface", func(t *testing.T) {
		heard, addr := impostor(t, tlsOf("n2"))
		n1, _ := listen(t, "n1", slowHandshakes, func(c *Config) { c.Addrs = map[string]string{"n2": addr} })
		eventually(t, "a preface", func() bool { return bytes.HasPrefix(heard(), []byte(magic)) })
		must(t, n1.Probe(t.Context(), trust.Node{Name: "n2", Key: keyOf("n2").ID()}))
		must(t, n1.Close())
	})
}

// impostor is a TLS server that records what it gets.
func impostor(t testing.TB, cfg *tls.Config) (heard func() []byte, addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	log := &logs{}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer nc.Close()
				nc.SetDeadline(time.Now().Add(wait.Timeout))
				io.Copy(log, tls.Server(nc, cfg)) // until the caller hangs up
			})
		}
	})
	t.Cleanup(func() { ln.Close(); wg.Wait() })
	return func() []byte {
		log.mu.Lock()
		defer log.mu.Unlock()
		return bytes.Clone(log.buf.Bytes())
	}, ln.Addr().String()
}

// A key that leaves the list loses its open connections, in both directions. The refusal tells its node the
// index of the list, and the generation.
func TestRemovedKeyIsCutOff(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2")
	recovered, old := fake(), fake()
	var heard atomic.Uint64
	var generation atomic.Uint64
	recovered.Generation = generation.Load
	old.CheckGeneration = func(_ string, generation uint64) error {
		if generation > 0 {
			heard.Store(generation)
		}
		return nil
	}
	n1.Serve(recovered)
	n2.Serve(old)
	answerRaft(t, n1)
	answerRaft(t, n2)
	introduced(n1, n2)
	connected(t, n1, "n2")
	connected(t, n2, "n1")
	must(t, errors.Join(vote(n1, "n2"), vote(n2, "n1"))) // Raft keeps these connections

	n1.SetNodes(listOf(9, "n1", "n3"))
	generation.Store(7)
	for from, to := range map[*Network]string{n1: "n2", n2: "n1"} {
		for range 2 { // on the old connection, and on a new one
			if err := vote(from, to); err == nil {
				t.Errorf("%s still gets Raft's messages", to)
			}
			if _, err := from.Peer(to).Call(t.Context(), "m", nil); err == nil {
				t.Errorf("%s still answers calls", to)
			}
		}
	}
	eventually(t, "n2 learns why", func() bool {
		refusal, ok := errors.AsType[*trust.UnknownKeyError](n2.Peer("n1").Err())
		return ok && refusal.Index == 9 && heard.Load() == 7
	})
}
