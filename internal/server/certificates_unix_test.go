package server

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/lab/wait"
)

// TestPlaintextCausesWarning checks the warning about missing TLS for each kind of listen address.
func TestPlaintextCausesWarning(t *testing.T) {
	for listen, want := range map[string]bool{
		":3000": true, "0.0.0.0:3000": true, "192.0.2.1:3000": true, "[::]:3000": true, "chat.example:3000": true,
		"127.0.0.1:3000": false, "127.8.8.8:3000": false, "[::1]:3000": false, "localhost:3000": false,
	} {
		var out bytes.Buffer
		warnPlaintext(slog.New(slog.NewTextHandler(&out, nil)), listen)
		if got := strings.Contains(out.String(), "no TLS"); got != want {
			t.Errorf("%s: warned %v, want %v", listen, got, want)
		}
	}
}

// TestExpiringCertificateIsReported checks the warning and the metric for a certificate that
// expires soon, and that renewing it clears the warning.
func TestExpiringCertificateIsReported(t *testing.T) {
	dir := t.TempDir()
	if err := certs.Init(dir); err != nil {
		t.Fatal(err)
	}
	if err := certs.Issue(dir, "n1"); err != nil {
		t.Fatal(err)
	}
	files := certs.Paths(dir, "n1")
	good, err := os.ReadFile(files.Cert)
	if err != nil {
		t.Fatal(err)
	}
	shorten(t, dir, "n1", 20*24*time.Hour+time.Hour)
	source, err := certs.NewSource(files, nil)
	if err != nil {
		t.Fatal(err)
	}
	reg := prometheus.NewRegistry()
	tr := certificates{reg: reg}
	tr.add("peer", source)
	if w := tr.warnings(); len(w) != 1 || !strings.Contains(w[0], "in 20 days") || !strings.Contains(w[0], "peer listener") {
		t.Errorf("warnings %q", w)
	}
	if families, err := reg.Gather(); len(families) != 1 || families[0].GetMetric()[0].GetGauge().GetValue() != float64(source.Leaf().NotAfter.Unix()) || err != nil {
		t.Errorf("metrics %v, %v", families, err)
	}
	if err := os.WriteFile(files.Cert+".new", good, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(files.Cert+".new", files.Cert); err != nil {
		t.Fatal(err)
	}
	if w := tr.warnings(); len(w) != 0 {
		t.Errorf("after the renewal: %q", w)
	}
}

// TestSIGHUPReloadsCertificates checks that SIGHUP triggers a reload instead of killing the
// process.
func TestSIGHUPReloadsCertificates(t *testing.T) {
	// The tests must not die of a signal that comes before reload listens, or after this test. So this is never stopped.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	var out syncBuffer
	tr := certificates{reg: prometheus.NewRegistry()}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		tr.reload(ctx, slog.New(slog.NewTextHandler(&out, nil)))
	}()
	wait.Until(t, "SIGHUP is noticed", func() bool {
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		return strings.Contains(out.String(), "SIGHUP")
	})
	cancel()
	<-done
}

// syncBuffer is a buffer for several goroutines.
type syncBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// shorten replaces a certificate by one that has only so much time left.
func shorten(t *testing.T, dir, name string, left time.Duration) {
	t.Helper()
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca-key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	f := certs.Paths(dir, name)
	own, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		t.Fatal(err)
	}
	c := *own.Leaf
	c.NotAfter = time.Now().Add(left)
	der, err := x509.CreateCertificate(rand.Reader, &c, ca.Leaf, own.Leaf.PublicKey, ca.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(f.Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
}
