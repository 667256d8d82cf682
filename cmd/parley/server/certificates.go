package server

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/grpclog"

	"github.com/parley-chat/parley/cmd/parley/server/acme"
)

// registerCertificateMetrics adds the metrics of the certificate for clients.
func (v *server) registerCertificateMetrics() {
	v.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "parley_certificate_expiry_seconds", Help: "Unix time at which the certificate for clients expires.",
	}, func() float64 { return float64(v.clientCert.Leaf().NotAfter.Unix()) }))
	v.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "parley_certificate_lifetime_seconds", Help: "For how long the certificate for clients is valid in all.",
	}, func() float64 { return acme.Lifetime(v.clientCert.Leaf()).Seconds() }))
}

// certificateWarnings returns this node's problems with the certificate for clients. The leader adds
// those of the cluster, so that 'parley status' shows them once.
func (v *server) certificateWarnings() []string {
	if !v.clientCertLoaded.Load() {
		return nil
	}
	lines := v.settings.checkServed(v.clientCert.Leaf(), time.Now())
	if err := v.stored.Load().err; err != nil {
		lines = append(lines, fmt.Sprintf("cannot write the new certificate for clients (%v): check the disk", err))
	}
	if leader, _ := v.node.Leadership(); leader.Self && v.settings.usesClientFile() {
		lines = append(lines, acme.Warnings(v.acmeConfig())...)
	}
	return lines
}

// checkServed returns warnings if the certificate that this node serves has less than a quarter of its
// lifetime left, or lacks the node's name. Renewals begin at a third, so they have failed by then.
func (s *Settings) checkServed(leaf *x509.Certificate, now time.Time) (lines []string) {
	advice := "upload a new one with 'parley admin certificate CHAIN KEY'"
	switch {
	case s.ClientCert != "":
		advice = "replace the files of --client-cert and --client-key"
	case s.orders():
		advice = "'parley admin certificate' shows the state of the leader's orders"
	}
	if left := leaf.NotAfter.Sub(now); left < acme.Lifetime(leaf)/4 {
		verb := "expires"
		if left < 0 {
			verb = "expired"
		}
		lines = append(lines, fmt.Sprintf("the certificate for clients %s at %s UTC, %s: %s", verb,
			leaf.NotAfter.UTC().Format(time.DateTime), humanize.RelTime(leaf.NotAfter, now, "ago", "from now"), advice))
	}
	if host, _, _ := net.SplitHostPort(s.Node.ClientAddr); leaf.VerifyHostname(host) != nil {
		lines = append(lines, fmt.Sprintf("the certificate for clients is not valid for %s, the host of --client-advertise: %s",
			host, advice))
	}
	return lines
}

// reloadCertificate rereads changed certificate files on SIGHUP and once a minute, until ctx is done.
// TLS handshakes also pick up changes, but this way the log promptly tells an operator whether a new
// file works. It must run before the node opens its data, which can take long: an unhandled SIGHUP
// would kill the process.
func (v *server) reloadCertificate(ctx context.Context) {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for {
		select {
		case <-hup:
			v.log.Info("SIGHUP: reading changed certificates")
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if v.clientCertLoaded.Load() {
			v.clientCert.Check()
		}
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

var grpcLogRedirected sync.Once

// redirectGRPCLog sends the errors of gRPC to the node's log, and drops its other messages. Only the first
// call has an effect: gRPC has one logger for the process, which must not change once it is in use.
func redirectGRPCLog(log *slog.Logger) {
	grpcLogRedirected.Do(func() {
		w := slog.NewLogLogger(log.Handler(), slog.LevelWarn).Writer()
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, w))
	})
}
