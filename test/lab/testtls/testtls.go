// Package testtls gives tests both ends of a TLS connection, with a self-signed certificate.
package testtls

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/certs"
)

// Configs returns the configuration of a server with a new certificate for 127.0.0.1, and that of a
// client which trusts only this certificate.
func Configs(t testing.TB) (server, client *tls.Config) {
	t.Helper()
	const host = "127.0.0.1"
	chain, key, err := certs.SelfSign("n1", []string{host}, time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	return &tls.Config{Certificates: []tls.Certificate{pair}}, &tls.Config{RootCAs: roots, ServerName: host}
}
