package harness

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/certs"
)

// NodeCertificates returns the certificates that the nodes show to clients, as PEM. The nodes must
// have been ready once, with TLS for clients.
func NodeCertificates(t testing.TB, c *local.Cluster) (chains []byte) {
	t.Helper()
	for _, n := range c.Nodes() {
		data, err := os.ReadFile(filepath.Join(n.Data, certs.ClientFileName))
		if err != nil {
			t.Fatal(err)
		}
		pair, err := tls.X509KeyPair(data, data)
		if err != nil {
			t.Fatal(err)
		}
		chains = append(chains, certs.EncodeChain(pair.Certificate)...)
	}
	return chains
}

// TrustNodes returns the configuration of a client that trusts the [NodeCertificates].
func TrustNodes(t testing.TB, c *local.Cluster) *tls.Config {
	t.Helper()
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(NodeCertificates(t, c))
	return &tls.Config{RootCAs: pool}
}
