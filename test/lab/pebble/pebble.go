// Package pebble runs an ACME certificate authority for a test: Let's Encrypt's pebble, and its DNS
// server pebble-challtestsrv. It builds them from the Go module proxy, so they are not in go.mod.
//
// Package pebble needs Linux and the program setpriv (Debian: util-linux).
package pebble

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/lab/netns"
)

// Prefixes of the paths of the ACME requests that make up an order, for [Authority.Intercept].
const (
	PathNewOrder    = "/order-plz"
	PathChallenge   = "/chalZ/"
	PathFinalize    = "/finalize-order/"
	PathCertificate = "/certZ/"
)

// The ports are fixed, because each authority has an address of its own. They are below the range
// from which the kernel picks ports, so nothing takes them by chance.
const (
	acmePort          = "14000"
	managementPort    = "15000"
	dnsManagementPort = "8055"
	loopbackDNSPort   = "8053"
)

// Options configure an [Authority].
type Options struct {
	// Lifetime is that of the issued certificates, in whole seconds. The default is 90 days.
	Lifetime time.Duration
	// TLSPort is the port on which pebble validates TLS-ALPN-01 challenges. The default is 443.
	TLSPort int
	// Hosts and Host name the network namespace to run in; the DNS server then has port 53. Without
	// them, the authority runs on loopback.
	Hosts *netns.Hosts
	Host  string
}

// Authority is a running pebble with its DNS server, in which no name has an address at first.
//
// Pebble validates only at the first address of a name. It neither sleeps nor rejects good nonces.
// It still reuses a valid authorization in one of a hundred orders, so a test must not rely on a
// second validation of a name for the same account.
type Authority struct {
	// Directory is the URL of the ACME directory.
	Directory string
	// DNS is the address of the DNS server, as host:port.
	DNS string
	// Root is the root of the issued certificates, as PEM.
	Root []byte
	// Roots has Root and the certificate of Directory's server.
	Roots *x509.CertPool
	// RootsFile has the same as Roots, for the environment variable SSL_CERT_FILE.
	RootsFile string

	t           testing.TB
	ip          string
	client      *http.Client
	interceptor atomic.Pointer[func(*http.Request)]
}

// Start runs an authority until the test ends, and logs its output if the test has failed. The first
// call on a machine builds the programs, which takes about 20 s.
func Start(t testing.TB, options Options) *Authority {
	t.Helper()
	programs := install(t)
	a := &Authority{t: t}
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	a.client = &http.Client{Transport: transport, Timeout: wait.Timeout}

	var listener net.Listener
	var err error
	if options.Hosts == nil {
		a.ip = fmt.Sprintf("127.%d.%d.%d", 1+rand.N(254), rand.N(256), 1+rand.N(254))
		a.DNS = net.JoinHostPort(a.ip, loopbackDNSPort)
		listener, err = net.Listen("tcp4", a.ip+":0")
	} else {
		a.ip = options.Hosts.Addr(options.Host)
		a.DNS = net.JoinHostPort(a.ip, "53")
		transport.DialContext = options.Hosts.Dialer(options.Host)
		listener, err = options.Hosts.Listen(options.Host)
	}
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	certPEM, keyPEM := newServerCertificate(t, a.ip)
	a.Roots = x509.NewCertPool()
	a.Roots.AppendCertsFromPEM(certPEM)
	transport.TLSClientConfig = &tls.Config{RootCAs: a.Roots.Clone()}
	a.startProxy(listener, certPEM, keyPEM)

	config := a.writeConfig(dir, options, certPEM, keyPEM)
	dnsExited := run(t, options, filepath.Join(programs, "pebble-challtestsrv"),
		"-dnsserver", a.DNS, "-management", net.JoinHostPort(a.ip, dnsManagementPort),
		"-defaultIPv4=", "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01=", "-doh=")
	pebbleExited := run(t, options, filepath.Join(programs, "pebble"), "-config", config, "-dnsserver", a.DNS)
	for _, addr := range []string{a.DNS, a.ip + ":" + dnsManagementPort, a.ip + ":" + acmePort, a.ip + ":" + managementPort} {
		wait.Until(t, "pebble listens on "+addr, func() bool {
			if dnsExited.Load() || pebbleExited.Load() {
				t.Fatal("pebble or its DNS server has exited")
			}
			return accepts(t.Context(), options, addr)
		})
	}

	a.Root = a.call(http.MethodGet, a.managementURL("/roots/0"), nil)
	a.Roots.AppendCertsFromPEM(a.Root)
	a.RootsFile = writeFile(t, dir, "roots.pem", append(certPEM, a.Root...))
	return a
}

// accepts reports whether a TCP connection to addr succeeds.
func accepts(ctx context.Context, options Options, addr string) bool {
	dial := new(net.Dialer).DialContext
	if options.Hosts != nil {
		dial = options.Hosts.Dialer(options.Host)
	}
	conn, err := dial(ctx, "tcp", addr)
	return err == nil && conn.Close() == nil
}

// writeConfig writes pebble's configuration into dir, and returns its path.
func (a *Authority) writeConfig(dir string, options Options, certPEM, keyPEM []byte) string {
	if options.Lifetime == 0 {
		options.Lifetime = 90 * 24 * time.Hour
	}
	if options.TLSPort == 0 {
		options.TLSPort = 443
	}
	config, err := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress":           net.JoinHostPort(a.ip, acmePort),
		"managementListenAddress": net.JoinHostPort(a.ip, managementPort),
		"certificate":             writeFile(a.t, dir, "cert.pem", certPEM),
		"privateKey":              writeFile(a.t, dir, "key.pem", keyPEM),
		"tlsPort":                 options.TLSPort,
		"keyAlgorithm":            "ecdsa",
		"retryAfter":              map[string]int{"authz": 1, "order": 1},
		"profiles":                map[string]any{"default": map[string]any{"validityPeriod": int(options.Lifetime.Seconds())}},
	}})
	if err != nil {
		a.t.Fatal(err)
	}
	return writeFile(a.t, dir, "pebble.json", config)
}

// startProxy serves Directory on listener, with a reverse proxy that calls the interceptor. The
// proxy keeps the Host header, from which pebble makes its URLs, so all requests pass through it.
func (a *Authority) startProxy(listener net.Listener, certPEM, keyPEM []byte) {
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		a.t.Fatal(err)
	}
	quiet := log.New(io.Discard, "", 0) // tests kill clients in the middle of a request
	proxy := &httputil.ReverseProxy{Transport: a.client.Transport, ErrorLog: quiet, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "https", net.JoinHostPort(a.ip, acmePort)
	}}
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The server notices that a client is gone only after the body has been read.
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		if intercept := a.interceptor.Load(); intercept != nil && *intercept != nil {
			(*intercept)(r)
		}
		proxy.ServeHTTP(w, r)
	})
	server := &httptest.Server{
		Listener: listener,
		Config:   &http.Server{Handler: handler, ErrorLog: quiet},
		TLS:      &tls.Config{Certificates: []tls.Certificate{cert}},
	}
	server.StartTLS()
	a.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	a.Directory = server.URL + "/dir"
}

// Intercept calls f before each ACME request is passed to pebble, possibly concurrently. f may block
// to hold the request, but must return when the request's context is done; such a request never
// reaches pebble. A nil f removes the interceptor.
func (a *Authority) Intercept(f func(*http.Request)) { a.interceptor.Store(&f) }

// AddA adds IPv4 addresses to a name. The DNS server answers with them in the order of their addition.
func (a *Authority) AddA(name string, addresses ...string) {
	a.t.Helper()
	a.call(http.MethodPost, a.dnsURL("/add-a"), map[string]any{"host": name, "addresses": addresses})
}

// ClearA deletes all IPv4 addresses of a name.
func (a *Authority) ClearA(name string) {
	a.t.Helper()
	a.call(http.MethodPost, a.dnsURL("/clear-a"), map[string]any{"host": name})
}

// Revoked reports whether a certificate of this authority has been revoked.
func (a *Authority) Revoked(cert *x509.Certificate) bool {
	a.t.Helper()
	answer := a.call(http.MethodGet, a.managementURL("/cert-status-by-serial/"+cert.SerialNumber.Text(16)), nil)
	var status struct{ Status string }
	if err := json.Unmarshal(answer, &status); err != nil {
		a.t.Fatal(err)
	}
	return status.Status == "Revoked"
}

// SuggestRenewal sets the window in which the authority wants a certificate to be renewed (ARI,
// RFC 9773).
func (a *Authority) SuggestRenewal(cert *x509.Certificate, start, end time.Time) {
	a.t.Helper()
	a.call(http.MethodPost, a.managementURL("/set-renewal-info/"), map[string]any{
		"certificate": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})),
		"ariResponse": fmt.Sprintf(`{"suggestedWindow":{"start":%q,"end":%q}}`, start.Format(time.RFC3339), end.Format(time.RFC3339)),
	})
}

func (a *Authority) managementURL(path string) string {
	return "https://" + net.JoinHostPort(a.ip, managementPort) + path
}

func (a *Authority) dnsURL(path string) string {
	return "http://" + net.JoinHostPort(a.ip, dnsManagementPort) + path
}

// call sends a request with a JSON body to a management API, and returns the body of the answer.
func (a *Authority) call(method, url string, body any) []byte {
	a.t.Helper()
	encoded, err := json.Marshal(body)
	if err != nil {
		a.t.Fatal(err)
	}
	request, err := http.NewRequest(method, url, bytes.NewReader(encoded))
	if err != nil {
		a.t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/jose+json") // pebble accepts no other POST
	response, err := a.client.Do(request)
	if err != nil {
		a.t.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		a.t.Fatalf("%s %s: %s: %s: %v", method, url, response.Status, answer, err)
	}
	return answer
}

func writeFile(t testing.TB, dir, name string, data []byte) (path string) {
	t.Helper()
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, data, 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}
