package server

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/grpclog"

	"github.com/parley-chat/parley/internal/certs"
)

// certificates are those that the listeners of a node show. Safe for concurrent use.
type certificates struct {
	reg prometheus.Registerer

	mu      sync.Mutex
	names   []string // of the listeners
	sources []*certs.Source
}

// add adds the certificate of a listener, and a metric that says when it ends.
func (c *certificates) add(listener string, s *certs.Source) {
	c.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "parley_certificate_end_seconds", Help: "Unix time at which a listener's certificate ends.",
		ConstLabels: prometheus.Labels{"listener": listener},
	}, func() float64 { return float64(s.Leaf().NotAfter.Unix()) }))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.names, c.sources = append(c.names, listener), append(c.sources, s)
}

// warnings returns a line for each certificate that must be renewed within 30 days.
func (c *certificates) warnings() (lines []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, s := range c.sources {
		leaf := s.Leaf()
		if !certs.Due(leaf) {
			continue
		}
		days := int(time.Until(leaf.NotAfter).Hours() / 24)
		line := fmt.Sprintf("the certificate of the %s listener ends on %s, in %d days: renew it with 'parley certs renew'", c.names[i], leaf.NotAfter.Format(time.DateOnly), days)
		if time.Now().After(leaf.NotAfter) {
			line = fmt.Sprintf("the certificate of the %s listener ended on %s: renew it with 'parley certs renew'", c.names[i], leaf.NotAfter.Format(time.DateOnly))
		}
		lines = append(lines, line)
	}
	return lines
}

// reload reads changed certificate files at SIGHUP and once a minute, until ctx ends. TLS
// handshakes do this too. But an operator wants to see in the log that a new file works. It runs
// before the node has started, because SIGHUP must not end a node that reads much data.
func (c *certificates) reload(ctx context.Context, log *slog.Logger) {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for {
		select {
		case <-hup:
			log.Info("SIGHUP: reading changed certificates")
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		c.mu.Lock()
		for _, s := range c.sources {
			s.Check()
		}
		c.mu.Unlock()
	}
}

// warnPlaintext warns if clients on other hosts use the client port without TLS.
func warnPlaintext(log *slog.Logger, listen string) {
	if !isPublic(listen) {
		return
	}
	log.Warn("no TLS for clients: others on the network can read passwords and messages", "clients", listen)
}

// isPublic reports whether other hosts can reach an address to listen on. "" is no address.
func isPublic(listen string) bool {
	host, _, err := net.SplitHostPort(listen)
	ip := net.ParseIP(host)
	return err == nil && host != "localhost" && (ip == nil || !ip.IsLoopback())
}

// redirectGRPCLog sends the errors of gRPC to the node's log, and drops its other messages.
func redirectGRPCLog(log *slog.Logger) {
	w := slog.NewLogLogger(log.Handler(), slog.LevelWarn).Writer()
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, w))
}
