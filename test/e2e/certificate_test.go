package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/pebble"
)

// The names of these tests have no address, except at pebble. So they use only the admin socket, and
// connections that follow no redirect. No node has port 443, so none looks a name up after a failed order.
const testDomain = "chat.test"

// servedCertificate waits until a node serves a certificate that roots trust for all of names, and returns it.
func servedCertificate(t *testing.T, n *local.Node, roots *x509.CertPool, names ...string) (leaf *x509.Certificate) {
	t.Helper()
	harness.Eventually(t, func() error {
		conn, err := tls.Dial("tcp", n.Client, &tls.Config{RootCAs: roots, ServerName: testDomain})
		if err != nil {
			return err
		}
		defer conn.Close()
		leaf = conn.ConnectionState().PeerCertificates[0]
		for _, name := range names {
			err = errors.Join(err, leaf.VerifyHostname(name+"."+testDomain))
		}
		return err
	})
	return leaf
}

func TestClusterOrdersItsCertificate(t *testing.T) {
	t.Parallel()
	var authority *pebble.Authority
	c := harness.NewCluster(t, local.Config{
		Args: []string{"--client-plaintext=false", "--domain", testDomain, "--trusted-proxies", "127.0.0.0/8"},
		Wrap: func(_ string, argv []string) []string {
			return append([]string{"env", "SSL_CERT_FILE=" + authority.RootsFile, "PARLEY_ACME=" + authority.Directory}, argv...)
		},
	})
	// All names point to n1, which answers the challenges whoever leads.
	n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
	host, port, _ := net.SplitHostPort(n1.Client)
	tlsPort, _ := strconv.Atoi(port)
	authority = pebble.Start(t, pebble.Options{TLSPort: tlsPort})
	for _, prefix := range []string{"", "n1.", "n2.", "n3."} {
		authority.AddA(prefix+testDomain, host)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	harness.WaitReady(t, c)
	// On a busy machine, a challenge can reach n1 too late. The test cannot wait for the next attempt.
	poll := func() string {
		_, out, _ := harness.RunAdmin(t, n1, "admin", "certificate") // the socket opens a moment after the node is ready
		if strings.Contains(out, "next attempt") || strings.Contains(out, "left out") {
			harness.RunAdmin(t, n1, "admin", "certificate", "--order")
		}
		return out
	}
	wait.Until(t, "the certificate has all names", func() bool {
		names, _, _ := strings.Cut(poll(), "\n")
		return strings.Count(names, "."+testDomain) == 3 && !strings.Contains(names, "*")
	})
	stolen := servedCertificate(t, n3, authority.Roots, "n1", "n2", "n3")

	// The challenge is still there. Its connection must end without a gateway's answer.
	conn, err := tls.Dial("tcp", n1.Client, &tls.Config{ServerName: testDomain, NextProtos: []string{"acme-tls/1"}, InsecureSkipVerify: true})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(wait.Timeout))
	fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
	if answer, err := io.ReadAll(conn); len(answer) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a connection for acme-tls/1 got %.40q, %v", answer, err)
	}

	harness.Eventually(t, func() error { // on a busy machine, leadership can change meanwhile
		if status, _, stderr := harness.RunAdmin(t, n1, "member", "remove", "n3"); status != 0 && !strings.Contains(stderr, "no node is named") {
			return errors.New(stderr)
		}
		return nil
	})
	wait.Until(t, "the old certificate is revoked", func() bool {
		poll()
		return authority.Revoked(stolen)
	})
	for _, n := range []*local.Node{n1, n2} {
		wait.Until(t, n.Name+" serves a new certificate", func() bool { return !servedCertificate(t, n, authority.Roots).Equal(stolen) })
	}

	c.Kill()
	if err := n2.Start(); err != nil {
		t.Fatal(err)
	}
	second := servedCertificate(t, n2, authority.Roots)
	if second.Equal(stolen) {
		t.Fatal("after a restart without a majority, n2 serves the old certificate")
	}

	// A recovery treats n2 as stolen.
	n2.Kill()
	if status, _, stderr := harness.RunParley(t, "recover", "--data", n1.Data, "--name", "n1"); status != 0 {
		t.Fatal(stderr)
	}
	if err := n1.Start(); err != nil {
		t.Fatal(err)
	}
	harness.WaitReady(t, c)
	wait.Until(t, "the certificate that n2 has is revoked", func() bool {
		poll()
		return authority.Revoked(second)
	})
}

func TestUploadedCertificateReachesAllNodes(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, "--client-plaintext=false", "--domain", testDomain, "--acme", "none")
	n1, n3 := c.Node("n1"), c.Node("n3")
	selfSigned := x509.NewCertPool()
	harness.Eventually(t, func() error {
		status, stdout, stderr := harness.RunAdmin(t, n1, "admin", "certificate", "--pem")
		if status != 0 || strings.Contains(stdout, "KEY") || !selfSigned.AppendCertsFromPEM([]byte(stdout)) {
			return errors.New(stdout + stderr)
		}
		return nil
	})
	servedCertificate(t, n3, selfSigned, "n3")

	upload := func(hosts ...string) (args []string, roots *x509.CertPool) {
		dir := t.TempDir()
		chainFile, keyFile := filepath.Join(dir, "chain.pem"), filepath.Join(dir, "key.pem")
		chain, key, err := certs.SelfSign("all", hosts, time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour))
		if err := errors.Join(err, os.WriteFile(chainFile, chain, 0o600), os.WriteFile(keyFile, key, 0o600)); err != nil {
			t.Fatal(err)
		}
		roots = x509.NewCertPool()
		roots.AppendCertsFromPEM(chain)
		return []string{"admin", "certificate", chainFile, keyFile}, roots
	}
	// wantUpload repeats an upload, which an election can interrupt.
	wantUpload := func(args []string, wantStatus int, want string) {
		t.Helper()
		harness.Eventually(t, func() error {
			status, stdout, stderr := harness.RunAdmin(t, n1, args...)
			if status != wantStatus || !strings.Contains(stdout+stderr, want) {
				return fmt.Errorf("status %d: %s%s", status, stdout, stderr)
			}
			return nil
		})
	}
	args, _ := upload(testDomain)
	wantUpload(args, 1, "not valid for n1.chat.test")
	args, _ = upload(testDomain, "*."+testDomain)
	wantUpload(args, 0, "served by n1, n2, n3\n")

	if err := n3.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	args, roots := upload(testDomain, "*."+testDomain)
	wantUpload(args, 1, "not served by n3: it does not answer")
	if err := n3.Start(); err != nil {
		t.Fatal(err)
	}
	servedCertificate(t, n3, roots)
}
