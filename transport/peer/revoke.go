package peer

import (
	"crypto/tls"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/certs"
)

// RevokeCerts refuses the certificates of a node that were issued before a time, and closes the
// connections that use one. It is for removed nodes, whose keys may have been stolen.
func (n *Network) RevokeCerts(name string, before time.Time) {
	before = before.Truncate(time.Second) // certificates have whole seconds
	n.mu.Lock()
	known := !n.revokedBefore[name].Before(before)
	if !known {
		n.revokedBefore[name] = before
	}
	n.mu.Unlock()
	if !known {
		n.log.Info("node was removed: its certificates are refused", "peer", name, "made_before", before)
		n.closeConns(func(c *conn) bool {
			return c.node == name && n.checkRevokedLocked(name, c.ConnectionState()) != nil
		})
	}
}

// checkRevokedLocked returns an error if a node's certificate is revoked. The caller holds mu.
func (n *Network) checkRevokedLocked(name string, state tls.ConnectionState) error {
	before, made := n.revokedBefore[name], certs.Issued(state.PeerCertificates[0])
	if !made.Before(before) {
		return nil
	}
	return parley.Errorf(parley.CodePermissionDenied,
		"%s was removed at %s, and its certificate is older: delete %[1]s.pem and %[1]s-key.pem, "+
			"and make new ones with 'parley certs node %[1]s'",
		name, before.UTC().Format(time.RFC3339))
}

// checkCert returns an error if a node's certificate is revoked, or its authority is not trusted.
func (n *Network) checkCert(name string, state tls.ConnectionState) error {
	if err := n.source.Trust()(state); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.checkRevokedLocked(name, state)
}

// closeUntrusted closes the connections with nodes whose authority is not trusted any more.
func (n *Network) closeUntrusted() {
	trust := n.source.Trust()
	n.closeConns(func(c *conn) bool {
		err := trust(c.ConnectionState())
		if err != nil {
			n.log.Warn("the authority of a node is not trusted any more, closing its connection", "peer", c.node, "error", err)
		}
		return err != nil
	})
}
