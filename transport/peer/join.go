package peer

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/internal/trust"
)

// A connection of kindJoin is open to any key. Once its preface is accepted, the two ends send these
// messages, each as u16 n | n bytes:
//
//	dialer    the token's ID; empty for the join secret
//	dialer    its proof
//	listener  its proof; empty, and the last message, if the token is unknown or the proof is wrong
//	dialer    the request
//	listener  the answer
//
// A proof is an HMAC-SHA-256, keyed with the secret, of the sender's role and the TLS channel binding
// (RFC 9266). So it is worthless on any other connection, and a man in the middle cannot relay it.
// The dialer proves first: a proof allows offline guesses of the secret, and anybody can dial.
const (
	roleDialer   = "parley join dialer\x00"
	roleListener = "parley join listener\x00"

	maxTokenID     = 32
	maxJoinRequest = 4 << 10
	maxJoinAnswer  = 1<<16 - 1

	// joinTimeout is how long a member may take to answer. The leader probes the node, may wait for a dead
	// one that it replaces, and commits up to three entries.
	joinTimeout = 30 * time.Second
)

// Join sends a request to a node whose key is not known yet, and returns the answer. Both ends first prove
// that they have the secret of cred. If that fails, the error wraps trust.ErrCredential. At the other end,
// it reaches Handler.Join. It tries to.Addr, and the addresses that are known for to.Name.
func (n *Network) Join(ctx context.Context, to trust.Node, cred trust.Credential, request []byte) (answer []byte, err error) {
	err = n.tryAddrs(to, func(addr string) error {
		var binding []byte
		t, raw, err := n.connect(ctx, addr, farFactor*n.cfg.DialTimeout, func(t *tls.Conn) (err error) {
			werr := preface{kind: kindJoin}.write(t)
			if _, err := readAnswer(t); err != nil || werr != nil {
				return cmp.Or(err, werr)
			}
			if binding, err = channelBinding(t); err != nil {
				return err
			}
			return proveAsDialer(t, cred, binding)
		})
		if err != nil {
			return err
		}
		defer raw.Close()
		defer context.AfterFunc(ctx, func() { raw.Close() })()
		if err := errors.Join(raw.SetDeadline(time.Now().Add(joinTimeout)), writeMessage(t, request)); err != nil {
			return err
		}
		answer, err = readMessage(t, maxJoinAnswer)
		return err
	})
	return answer, err
}

// Probe returns nil if a process with the key of the given node accepts connections at to.Addr, or at an
// address that is known for to.Name. The node need not be trusted, and need not trust this one.
func (n *Network) Probe(ctx context.Context, to trust.Node) error {
	return n.tryAddrs(to, func(addr string) error {
		_, raw, err := n.connect(ctx, addr, farFactor*n.cfg.DialTimeout, func(t *tls.Conn) error {
			if remoteKey(t) != to.Key {
				return trust.ErrWrongKey
			}
			return nil
		})
		if err != nil {
			return err
		}
		return raw.Close()
	})
}

// tryAddrs calls try with each address of a node, until it succeeds.
func (n *Network) tryAddrs(to trust.Node, try func(addr string) error) error {
	addrs := n.addrs.addrs(to.Name)
	if to.Addr != "" {
		addrs = slices.Insert(slices.DeleteFunc(addrs, func(addr string) bool { return addr == to.Addr }), 0, to.Addr)
	}
	if len(addrs) == 0 {
		return fmt.Errorf("no address known for %s", to.Name)
	}
	var errs []error
	for _, addr := range addrs {
		err := try(addr)
		if err == nil {
			return nil
		}
		if op, ok := err.(*net.OpError); ok {
			err = op.Err // without the addresses, one of which has a random port
		}
		errs = append(errs, fmt.Errorf("%s: %w", strings.TrimPrefix(to.Name+" at "+addr, " at "), err))
	}
	return errors.Join(errs...)
}

// serveJoin serves a connection of kindJoin. It still counts as a handshake, so MaxHandshakes limits these
// connections, and HandshakeTimeout their time up to the request.
func (n *Network) serveJoin(t *tls.Conn) error {
	binding, err := channelBinding(t)
	if err != nil {
		return err
	}
	tokenID, err := proveAsListener(t, binding, n.handler.JoinSecret, func(correct bool) bool {
		return n.guesses.allow(t.RemoteAddr(), correct, time.Now())
	})
	if err != nil {
		return err
	}
	request, err := readMessage(t, maxJoinRequest)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(n.ctx, joinTimeout)
	defer cancel()
	answer := n.handler.Join(ctx, remoteKey(t), tokenID, request)
	if err := t.SetDeadline(time.Now().Add(n.cfg.HandshakeTimeout)); err != nil {
		return err
	}
	return writeMessage(t, answer)
}

// channelBinding returns the "tls-exporter" value of RFC 9266, which only the two ends of a connection know.
func channelBinding(t *tls.Conn) ([]byte, error) {
	state := t.ConnectionState()
	return state.ExportKeyingMaterial("EXPORTER-Channel-Binding", nil, 32)
}

func proof(secret, role string, binding []byte) []byte {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(append([]byte(role), binding...))
	return mac.Sum(nil)
}

// proveAsDialer proves a credential, and checks that the listener has it, too.
func proveAsDialer(rw io.ReadWriter, cred trust.Credential, binding []byte) error {
	if err := writeMessage(rw, []byte(cred.TokenID)); err != nil {
		return err
	}
	if err := writeMessage(rw, proof(cred.Secret, roleDialer, binding)); err != nil {
		return err
	}
	theirs, err := readMessage(rw, sha256.Size)
	if err == nil && !hmac.Equal(theirs, proof(cred.Secret, roleListener, binding)) {
		err = trust.ErrCredential
	}
	return err
}

var errWrongProof = errors.New("it wants to join, but has an unknown token or a wrong join secret")

// proveAsListener checks the dialer's proof and only then sends its own. It returns the ID of the proved
// token. An unknown token and a wrong proof get the same answer. allow is the rate limit for the join secret.
func proveAsListener(
	rw io.ReadWriter, binding []byte, lookup func(tokenID string) (string, bool), allow func(correct bool) bool,
) (tokenID string, err error) {
	id, err := readMessage(rw, maxTokenID)
	if err != nil {
		return "", err
	}
	theirs, err := readMessage(rw, sha256.Size)
	if err != nil {
		return "", err
	}
	secret, known := lookup(string(id))
	correct := hmac.Equal(theirs, proof(secret, roleDialer, binding)) && known
	if len(id) == 0 && !allow(correct) || !correct { // a token has 128 random bits, and needs no limit
		return "", errors.Join(errWrongProof, writeMessage(rw, nil))
	}
	return string(id), writeMessage(rw, proof(secret, roleListener, binding))
}

func writeMessage(w io.Writer, b []byte) error {
	if len(b) > maxJoinAnswer {
		return fmt.Errorf("a message of a join has %d bytes, the maximum is %d", len(b), maxJoinAnswer)
	}
	_, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...))
	return err
}

// readMessage reads a message of at most limit bytes, and no byte after it.
func readMessage(r io.Reader, limit int) ([]byte, error) {
	var size uint16
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if int(size) > limit {
		return nil, fmt.Errorf("a message of a join has %d bytes, the maximum is %d", size, limit)
	}
	b := make([]byte, size)
	_, err := io.ReadFull(r, b)
	return b, err
}

const (
	// guessesPerMinute is how many wrong join secrets one source may try. A node with an outdated secret
	// stays below it, so that it does not lock out the others behind its address.
	guessesPerMinute = 120
	// maxGuessSources bounds the memory of a guessLimiter. Further sources share one limit.
	maxGuessSources = 1024
)

// guessLimiter limits the wrong join secrets of each source (see sourceOf), in fixed windows of a minute.
// The zero value is ready, and safe for concurrent use.
type guessLimiter struct {
	mu    sync.Mutex
	since time.Time
	wrong map[netip.Prefix]int
}

// allow counts a guess, and reports whether its source is within the limit. Beyond it, the correct secret
// must be refused, too, or the attacker would still learn which guess it is.
func (g *guessLimiter) allow(from net.Addr, correct bool, now time.Time) bool {
	source := sourceOf(from)
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Sub(g.since) > time.Minute {
		g.since, g.wrong = now, make(map[netip.Prefix]int)
	}
	if g.wrong[source] == 0 && len(g.wrong) >= maxGuessSources {
		source = netip.Prefix{}
	}
	within := g.wrong[source] < guessesPerMinute
	if !correct {
		g.wrong[source]++
	}
	return within
}
