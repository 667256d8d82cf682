package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/parley-chat/parley/internal/trust"
)

// SetKey sets the key with which this node identifies itself. Until then, every handshake fails.
func (n *Network) SetKey(key trust.Key) {
	// TLS needs a certificate, but the other end looks only at the key in it.
	template := &x509.Certificate{NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key.PrivateKey)
	if err != nil {
		panic(fmt.Sprintf("peer: certificate for a node's key: %v", err)) // only for a malformed key
	}
	n.cert.Store(&tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key.PrivateKey})
}

// SetNodes sets the nodes that may connect, and starts to connect to them. When it returns, the
// connections with all other keys are closed. A node's address is tried beside the one in Config.Addrs,
// and is forgotten when the node leaves the list.
func (n *Network) SetNodes(list trust.List) {
	for _, m := range n.nodes.Swap(&list).Nodes {
		if _, stays := list.ByName(m.Name); !stays {
			n.addrs.setLearned(m.Name, "") // or Probe would accept a successor there that gives another address
		}
	}
	n.closeConns(func(c *conn) bool { return list.Check(c.node, c.key) != nil })
	for _, m := range list.Nodes {
		if m.Name == n.cfg.Name {
			continue
		}
		if m.Addr != "" {
			n.SetAddr(m.Name, m.Addr)
		}
		n.Peer(m.Name).notify()
	}
}

// trusted returns the list that SetNodes has set.
func (n *Network) trusted() trust.List { return *n.nodes.Load() }

// tlsConfig returns the configuration for both ends of a connection. The handshake proves that the other
// end has some Ed25519 key, and the caller decides whether to trust it; see remoteKey.
func (n *Network) tlsConfig() *tls.Config {
	own := func() (*tls.Certificate, error) {
		if cert := n.cert.Load(); cert != nil {
			return cert, nil
		}
		return nil, errStarting
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own() },
		GetClientCertificate:   func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own() },
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true, // there is no authority; TLS still checks the signature of the handshake
		SessionTicketsDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			if _, ok := state.PeerCertificates[0].PublicKey.(ed25519.PublicKey); !ok {
				return errors.New("the certificate does not have the key of a Parley node")
			}
			return nil
		},
	}
}

// remoteKey returns the ID of the key that the other end has proved in a completed handshake.
func remoteKey(t *tls.Conn) string {
	return trust.KeyID(t.ConnectionState().PeerCertificates[0].PublicKey.(ed25519.PublicKey))
}
