package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/server"
)

// refusedGrace is how long a command keeps retrying while all servers refuse connections or cannot
// be resolved. It is long enough for a node to restart.
const refusedGrace = 2 * time.Second

// errorPollInterval is how often WithTimeout checks the client's last connection error.
const errorPollInterval = 20 * time.Millisecond

// WithTimeout returns a context that is canceled after --timeout, or earlier if c fails to connect
// in a way that retrying cannot fix, such as an untrusted certificate. The context's cause says
// what is wrong and what to do about it.
func (r *Remote) WithTimeout(ctx context.Context, c *client.Client) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		timeout := time.NewTimer(r.Timeout)
		defer timeout.Stop()
		tick := time.NewTicker(errorPollInterval)
		defer tick.Stop()
		var seen error
		var h hint
		var since time.Time // start of the current run of errors with a hint
		for {
			select {
			case <-ctx.Done():
				return
			case <-timeout.C:
				cancel(fmt.Errorf("no answer within %v: %w", r.Timeout, r.Diagnose(ctx, c)))
				return
			case <-tick.C:
			}
			err := c.LastError()
			if err != seen {
				seen, h = err, r.hintFor(err)
			}
			switch {
			case h.text == "":
				since = time.Time{}
			case since.IsZero():
				since = time.Now()
			}
			// A --timeout below refusedGrace must always be reported as a timeout, even if this
			// process was stalled until both have passed.
			if h.text != "" && (h.permanent || r.Timeout > refusedGrace && time.Since(since) >= refusedGrace) {
				cancel(h.appendTo(err))
				return
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// diagnoseTimeout is how long Diagnose waits for the status. It must exceed the time for which a node waits
// for silent peers, or the one node that still answers would get the blame.
const diagnoseTimeout = 3 * time.Second

// Connection is what [Remote.Diagnose] needs of a [client.Client].
type Connection interface {
	parley.Service
	LastError() error
	Node() (id, addr string)
}

// Diagnose finds out why c has not received an answer: no connection, no leader, or a silent node.
func (r *Remote) Diagnose(ctx context.Context, c Connection) error {
	if err := c.LastError(); err != nil {
		return r.Explain(err)
	}
	ctx, cancel := context.WithTimeout(ctx, diagnoseTimeout)
	defer cancel()
	if status, err := server.GetStatus(ctx, c); err == nil {
		if err := CheckQuorum(status.Members); err != nil {
			return err
		}
	}
	id, addr := c.Node()
	return parley.Errorf(parley.CodeNoQuorum, "%s (%s) does not answer", id, addr)
}

// Explain adds advice to a connection error if the cause is likely a wrong flag or certificate.
func (r *Remote) Explain(err error) error { return r.hintFor(err).appendTo(err) }

// hint is advice for the user about a connection error.
type hint struct {
	text      string // "" if there is no advice
	permanent bool   // retrying cannot help
}

func (h hint) appendTo(err error) error {
	if h.text == "" {
		return err
	}
	return fmt.Errorf("%w; %s", err, h.text)
}

// hintFor returns a hint if err says that all servers failed, each in a way that suggests a wrong
// configuration. The hint is permanent only if all these failures are.
func (r *Remote) hintFor(err error) hint {
	var search *client.SearchError
	if !errors.As(err, &search) {
		return hint{}
	}
	all := hint{permanent: true}
	for addr, err := range search.Servers {
		h := r.hintForServer(addr, err)
		if h.text == "" {
			return h
		}
		if all.text == "" || h.permanent {
			all.text = h.text
		}
		all.permanent = all.permanent && h.permanent
	}
	return all
}

func (r *Remote) hintForServer(addr string, err error) hint {
	var name x509.HostnameError
	var authority x509.UnknownAuthorityError
	var noTLS tls.RecordHeaderError
	var dns *net.DNSError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return hint{text: "is a cluster running? Try 'parley dev' or 'parley init', or name its nodes with --servers"}
	case errors.As(err, &dns) && dns.IsNotFound:
		return hint{text: "check --servers"}
	case errors.As(err, &name):
		return hint{"name the nodes in --servers as their certificate does", true}
	case errors.As(err, &authority):
		return hint{"if the certificate is self-signed, --ca must name a file from 'parley admin certificate --pem'", true}
	case errors.As(err, &noTLS):
		return hint{"this port does not use TLS: leave out --ca and --tls, and unset PARLEY_CA and PARLEY_TLS", true}
	case !r.UsesTLS() && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)) && speaksTLS(addr):
		return hint{"this port uses TLS: add --tls, or --ca for a self-signed certificate", true}
	}
	return hint{}
}

// speaksTLS reports whether a server answers a TLS handshake, with whatever certificate.
func speaksTLS(addr string) bool {
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp", addr, nil)
	if err == nil {
		conn.Close()
		return true
	}
	var certificate *tls.CertificateVerificationError
	return errors.As(err, &certificate)
}
