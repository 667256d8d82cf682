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

// certificates tracks the TLS certificates of a node's listeners, to reload them and to warn before
// they expire. It is safe for concurrent use.
type certificates struct {
	reg prometheus.Registerer

	mu      sync.Mutex
	names   []string // names[i] is the listener that uses sources[i]
	sources []*certs.Source
}

// add registers a listener's certificate, and a metric for its expiry time.
func (c *certificates) add(listener string, s *certs.Source) {
	c.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "parley_certificate_expiry_seconds",
		Help:        "Unix time at which a listener's certificate expires.",
		ConstLabels: prometheus.Labels{"listener": listener},
	}, func() float64 { return float64(s.Leaf().NotAfter.Unix()) }))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.names = append(c.names, listener)
	c.sources = append(c.sources, s)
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
		date := leaf.NotAfter.Format(time.DateOnly)
		when := fmt.Sprintf("expires on %s, in %d days", date, days)
		if time.Now().After(leaf.NotAfter) {
			when = "expired on " + date
		}
		line := fmt.Sprintf("the certificate of the %s listener %s: renew it with 'parley certs renew'", c.names[i], when)
		lines = append(lines, line)
	}
	return lines
}

// reload rereads changed certificate files on SIGHUP and once a minute, until ctx is done. TLS
// handshakes also pick up changes, but this way the log promptly tells an operator whether a new
// file works. It must run before the node opens its data, which can take long: an unhandled SIGHUP
// would kill the process.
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

// isPublic reports whether a listen address accepts connections from other hosts. It is false for
// "".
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
