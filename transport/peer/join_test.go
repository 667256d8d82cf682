package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/internal/wait"
)

var (
	token      = trust.Credential{TokenID: "a token", Secret: "the secret of the token"}
	joinSecret = trust.Credential{Secret: "the secret of the cluster"}
)

// joinHandler knows token and joinSecret, and answers a join with what it has learned.
func joinHandler() Handler {
	h := fake()
	h.JoinSecret = func(id string) (string, bool) {
		secret, ok := map[string]string{token.TokenID: token.Secret, "": joinSecret.Secret}[id]
		return secret, ok
	}
	h.Join = func(_ context.Context, key, tokenID string, request []byte) []byte {
		return fmt.Appendf(nil, "%s, %s, %s", key, tokenID, request)
	}
	return h
}

// slowHandshakes keeps a busy machine from missing the time for a handshake.
func slowHandshakes(c *Config) { c.HandshakeTimeout = wait.Timeout }

func TestJoinNeedsTheSecret(t *testing.T) {
	n1, _ := listen(t, "n1", slowHandshakes)
	n1.Serve(joinHandler())
	n9, _ := listen(t, "n9", slowHandshakes)
	member := trust.Node{Addr: n1.Addr().String()}
	for _, cred := range []trust.Credential{token, joinSecret} {
		answer, err := n9.Join(t.Context(), member, cred, []byte("hello"))
		if want := keyOf("n9").ID() + ", " + cred.TokenID + ", hello"; err != nil || string(answer) != want {
			t.Errorf("%+v: %q, %v; want %q", cred, answer, err, want)
		}
	}
	for _, cred := range []trust.Credential{
		{}, {Secret: token.Secret}, {TokenID: token.TokenID, Secret: joinSecret.Secret}, {TokenID: "unknown"},
	} {
		if answer, err := n9.Join(t.Context(), member, cred, nil); !errors.Is(err, trust.ErrCredential) {
			t.Errorf("%+v: %q, %v", cred, answer, err)
		}
	}
	if answer, err := n9.Join(t.Context(), member, token, make([]byte, maxJoinRequest+1)); err == nil {
		t.Errorf("a request over the limit: %.20q", answer)
	}

	n2, _ := listen(t, "n2", slowHandshakes)
	n2.Serve(fake())
	if _, err := n9.Join(t.Context(), trust.Node{Addr: n2.Addr().String()}, trust.Credential{}, nil); !errors.Is(err, trust.ErrCredential) {
		t.Errorf("the empty secret at a node that has none: %v", err)
	}
}

// A machine joins again under its name, but gives a wrong address. Its former one must not make up for that.
func TestProbeIgnoresTheAddressOfARemovedNode(t *testing.T) {
	n1, _ := listen(t, "n1", slowHandshakes)
	n2, _ := listen(t, "n2", slowHandshakes)
	joiner := trust.Node{Name: "n2", Key: keyOf("n2").ID(), Addr: n2.Addr().String()}
	n1.SetNodes(trust.List{Index: 2, Nodes: []trust.Node{{Name: "n2", Key: "its former key", Addr: joiner.Addr}}})
	n1.SetNodes(listOf(3, "n1"))
	must(t, n1.Probe(t.Context(), joiner))
	joiner.Addr = n1.Addr().String()
	if err := n1.Probe(t.Context(), joiner); !errors.Is(err, trust.ErrWrongKey) {
		t.Errorf("at the address of another node: %v", err)
	}
}

// serveOnce accepts one TLS connection with an unknown key, and returns the address.
func serveOnce(t *testing.T, serve func(*tls.Conn)) trust.Node {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		if raw, err := ln.Accept(); err == nil {
			defer raw.Close()
			serve(tls.Server(raw, tlsOf("attacker")))
		}
	})
	t.Cleanup(func() { ln.Close(); wg.Wait() })
	return trust.Node{Addr: ln.Addr().String()}
}

// An attacker on the path can neither relay the proof to a member, nor send it back as its own.
func TestJoinFailsThroughAManInTheMiddle(t *testing.T) {
	n1, _ := listen(t, "n1", slowHandshakes)
	n1.Serve(joinHandler())
	n9, _ := listen(t, "n9", slowHandshakes)
	relay := func(c *tls.Conn) {
		member, err := tls.Dial("tcp", n1.Addr().String(), tlsOf("attacker"))
		if err != nil {
			t.Error(err)
			return
		}
		var wg sync.WaitGroup
		wg.Go(func() { io.Copy(c, member) })
		io.Copy(member, c)
		member.Close()
		wg.Wait()
	}
	reflect := func(c *tls.Conn) {
		readPreface(c)
		writeAnswer(c, 0, 0, nil)
		readMessage(c, maxTokenID)
		theirs, _ := readMessage(c, maxJoinRequest)
		writeMessage(c, theirs)
		if request, _ := io.ReadAll(c); len(request) > 0 {
			t.Errorf("the attacker was told %q", request)
		}
	}
	for name, attack := range map[string]func(*tls.Conn){"relay": relay, "reflection": reflect} {
		if answer, err := n9.Join(t.Context(), serveOnce(t, attack), token, []byte("hello")); !errors.Is(err, trust.ErrCredential) {
			t.Errorf("%s: %q, %v", name, answer, err)
		}
	}
}

func TestGuessesAreLimitedForEachSource(t *testing.T) {
	at := func(ip string) net.Addr {
		return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(ip), 1))
	}
	var g guessLimiter
	now := time.Now()
	for i := range guessesPerMinute {
		if !g.allow(at("192.0.2.1"), true, now) || !g.allow(at("192.0.2.1"), false, now) ||
			!g.allow(at(fmt.Sprintf("2001:db8::%x", i)), false, now) {
			t.Fatalf("guess %d is refused", i)
		}
	}
	for ip, want := range map[string]bool{
		"192.0.2.1": false, "::ffff:192.0.2.1": false, "2001:db8::ffff": false, "192.0.2.2": true, "2001:db8:0:1::1": true,
	} {
		if g.allow(at(ip), true, now) != want {
			t.Errorf("%s is allowed: %v", ip, !want)
		}
	}
	for i := range 2 * maxGuessSources {
		g.allow(at(fmt.Sprintf("2001:db8:%x::1", i)), false, now)
	}
	if len(g.wrong) > maxGuessSources+1 {
		t.Errorf("%d sources are stored", len(g.wrong))
	}
	if !g.allow(at("192.0.2.1"), true, now.Add(2*time.Minute)) {
		t.Error("the limit does not end")
	}
}

// Beyond the rate limit, the correct join secret looks like a wrong one. Tokens still work.
func TestLimitedSourceLearnsNothing(t *testing.T) {
	for cred, want := range map[trust.Credential]error{joinSecret: errWrongProof, token: nil} {
		var in bytes.Buffer
		must(t, errors.Join(writeMessage(&in, []byte(cred.TokenID)), writeMessage(&in, proof(cred.Secret, roleDialer, nil))))
		c := &script{in: in.Bytes()}
		_, err := proveAsListener(c, nil, joinHandler().JoinSecret, func(bool) bool { return false })
		if refused := bytes.Equal(c.out.Bytes(), []byte{0, 0}); !errors.Is(err, want) || refused != (want != nil) {
			t.Errorf("%+v: %v, and the answer %x", cred, err, c.out.Bytes())
		}
	}
}
