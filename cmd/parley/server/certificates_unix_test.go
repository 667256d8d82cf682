package server

import (
	"bytes"
	"context"
	"crypto/x509"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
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

func TestWarningsBeginAtAQuarterOfTheLifetime(t *testing.T) {
	const day = 24 * time.Hour
	issued := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	leaf := &x509.Certificate{DNSNames: []string{"n1.example.org"}, NotBefore: issued, NotAfter: issued.Add(40 * day)}
	for _, c := range []struct {
		age        time.Duration
		addr, cert string
		want       string
	}{
		{30 * day, "n1.example.org:443", "", ""},
		{35 * day, "n1.example.org:443", "", "expires at 2030-02-10 00:00:00 UTC, 5 days from now: upload"},
		{42 * day, "n1.example.org:443", "file", "expired at 2030-02-10 00:00:00 UTC, 2 days ago: replace the files"},
		{day, "n2.example.org:443", "", "not valid for n2.example.org"},
	} {
		s := Settings{ClientCert: c.cert}
		s.Node.ClientAddr = c.addr
		if got := strings.Join(s.checkServed(leaf, issued.Add(c.age)), "\n"); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("after %v: %q, want %q", c.age, got, c.want)
		}
	}
}

func TestDomainIsAWebOriginAndTheBaseOfLinks(t *testing.T) {
	for addr, want := range map[string]string{"n1.example.org:443": "https://example.org", "n1.example.org:3000": "https://example.org:3000"} {
		v := &server{settings: Settings{Domain: "example.org"}}
		v.settings.Node.ClientAddr = addr
		if got := v.webClientURL(); got != want || !slices.Contains(v.settings.webOrigins(), want) {
			t.Errorf("%s: links begin with %s, and the origins are %v", addr, got, v.settings.webOrigins())
		}
	}
}

// TestSIGHUPReloadsCertificates checks that SIGHUP triggers a reload instead of killing the
// process.
func TestSIGHUPReloadsCertificates(t *testing.T) {
	// The tests must not die of a signal that comes before reload listens, or after this test. So this is never stopped.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	var out syncBuffer
	v := &server{log: slog.New(slog.NewTextHandler(&out, nil))}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		v.reloadCertificate(ctx)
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
