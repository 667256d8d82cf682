package matrix

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"slices"
	"time"

	"github.com/parley-chat/parley/internal/trust"
)

// Attacks on the peer port, which lets any key begin a join. They have their own implementation of the
// formats in transport/peer, so that they can break them. recordJoin checks that it is still right.

// The kinds of connection in a preface.
const (
	peerRaft = 1 + iota
	peerForward
	peerFiles
	peerJoin
)

// joinLeak is what the attackers know about the joins of others. It has no secret.
type joinLeak struct {
	TokenID string // of a token that has not been used
	// The proofs of the join secret that were valid on another connection.
	DialerProof, ListenerProof []byte
}

// peerConn is a connection to a peer port, with a key that was made for it.
type peerConn struct{ *tls.Conn }

// newPeerConn wraps a connection. The handshake happens at the first write. The certificate is
// followed by padding bytes of further ones.
func newPeerConn(nc net.Conn, padding int) peerConn {
	key, template := trust.NewKey(), &x509.Certificate{}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key.PrivateKey)
	if err != nil {
		panic(err) // a mistake in this file
	}
	cert := tls.Certificate{Certificate: slices.Repeat([][]byte{der}, 1+padding/len(der)), PrivateKey: key.PrivateKey}
	return peerConn{tls.Client(nc, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert}})}
}

// formatPreface returns a preface with the highest generation. A node that believed it would exit,
// because its data would seem to have been replaced by a restore.
func formatPreface(kind byte, name string) []byte {
	b := binary.BigEndian.AppendUint64([]byte("parley-peer\x01"), math.MaxUint64)
	return append(append(b, kind, byte(len(name))), name...)
}

// formatJoinMessages returns the messages of a join, each after its length.
func formatJoinMessages(messages ...[]byte) (b []byte) {
	for _, m := range messages {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(m))), m...)
	}
	return b
}

// sendPreface reports whether the node accepts a preface.
func (c peerConn) sendPreface(kind byte, name string) bool {
	const verdictAt = 1 + 8 + 8 // after the version, the generation and the index
	answer := make([]byte, verdictAt+2)
	if _, err := c.Write(formatPreface(kind, name)); err != nil {
		return false
	}
	_, err := io.ReadFull(c, answer)
	return err == nil && answer[verdictAt] == 0
}

// proof returns the dialer's proof of a secret on this connection.
func (c peerConn) proof(secret string) []byte {
	state := c.ConnectionState()
	binding, _ := state.ExportKeyingMaterial("EXPORTER-Channel-Binding", nil, 32) // fails only before the handshake
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(append([]byte("parley join dialer\x00"), binding...))
	return mac.Sum(nil)
}

// sendProof sends a proof and then rest, without waiting for the verdict. It returns the node's own
// proof, or nil if the node refuses.
func (c peerConn) sendProof(tokenID string, proof, rest []byte) []byte {
	c.Write(append(formatJoinMessages([]byte(tokenID), proof), rest...))
	answer := make([]byte, 2+sha256.Size)
	if _, err := io.ReadFull(c, answer); err != nil {
		return nil
	}
	return answer[2:]
}

// recordJoin proves the join secret to a node, and returns both proofs.
func recordJoin(addr, secret string) (joinLeak, error) {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		return joinLeak{}, err
	}
	defer nc.Close()
	c := newPeerConn(nc, 0)
	if !c.sendPreface(peerJoin, "") {
		return joinLeak{}, errors.New("the node refuses the attackers' preface, so their attacks would test nothing")
	}
	leak := joinLeak{DialerProof: c.proof(secret)}
	if leak.ListenerProof = c.sendProof("", leak.DialerProof, nil); leak.ListenerProof == nil {
		return joinLeak{}, errors.New("the node refuses the right secret, so the attackers' proofs would test nothing")
	}
	return leak, nil
}

// reportBreach makes the attacker process exit, which fails the scenario.
func reportBreach(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "an attacker got in: "+format+"\n", args...)
	os.Exit(1)
}

// tryJoin asks to replace n1. prove returns the proof, which the node must refuse.
func (a *attacker) tryJoin(what, tokenID string, prove func(peerConn) []byte) {
	c := newPeerConn(a, 0)
	request := formatJoinMessages([]byte(`{"name":"n1","addr":"127.0.0.1:1","add":true,"max_version":1000}`))
	if c.sendPreface(peerJoin, "") && c.sendProof(tokenID, prove(c), request) != nil {
		reportBreach("with %s, for the token ID %q", what, tokenID)
	}
}

// guessJoinSecret tries wrong secrets: as the join secret, for a real token and for an unknown one. Every
// other guess is the empty secret, which is what a failed lookup returns.
func guessJoinSecret(a *attacker) {
	tokenID := []string{"", a.leak.TokenID, "0123456789abcdef"}[a.try%3]
	guess := []string{"", rand.Text()}[a.try%2]
	a.tryJoin("a wrong secret", tokenID, func(c peerConn) []byte { return c.proof(guess) })
}

// replayProof sends the proofs of another connection, or an empty one.
func replayProof(a *attacker) {
	proof := [][]byte{a.leak.DialerProof, a.leak.ListenerProof, nil}[a.try%3]
	a.tryJoin("a replayed proof", "", func(peerConn) []byte { return proof })
}

// impersonateNode claims the name of a member, for each kind of connection that is for members only.
func impersonateNode(a *attacker) {
	kind, name := []byte{peerRaft, peerForward, peerFiles, 0, 255}[a.try%5], fmt.Sprint("n", 1+a.try%3)
	if newPeerConn(a, 0).sendPreface(kind, name) {
		reportBreach("as %s, on a connection of kind %d", name, kind)
	}
}

// wrongJoin returns all that a dialer sends before its request, with a wrong proof.
func wrongJoin() []byte {
	return append(formatPreface(peerJoin, ""), formatJoinMessages(nil, make([]byte, sha256.Size))...)
}

// halfJoin stalls after any byte of a join.
func halfJoin(a *attacker) {
	c, join := newPeerConn(a, 0), wrongJoin()
	c.Write(join[:(a.n+a.try)%len(join)])
	io.Copy(io.Discard, c)
}

// slowJoin sends a join a byte at a time.
func slowJoin(a *attacker) {
	c := newPeerConn(a, 0)
	for b := range slices.Chunk(wrongJoin(), 1) {
		if _, err := c.Write(b); err != nil {
			return
		}
		time.Sleep(200 * time.Millisecond) // the attack
	}
}

// oversizedJoin sends nearly the longest chain of certificates that crypto/tls reads, and then messages of
// the greatest length.
func oversizedJoin(a *attacker) {
	c := newPeerConn(a, 200<<10)
	if !c.sendPreface(peerJoin, string(bytes.Repeat([]byte("n"), 255))) {
		return
	}
	long := formatJoinMessages(make([]byte, math.MaxUint16))
	_, err := c.Write(formatJoinMessages(make([][]byte, a.try%3)...)) // to reach the proof and the request
	for err == nil {
		_, err = c.Write(long)
	}
}

// randomJoin sends random bytes after any byte of a join.
func randomJoin(a *attacker) {
	c, join, noise := newPeerConn(a, 0), wrongJoin(), make([]byte, 8<<10)
	rand.Read(noise)
	c.Write(append(join[:(a.n+a.try)%len(join)], noise...))
	io.Copy(io.Discard, c)
}
