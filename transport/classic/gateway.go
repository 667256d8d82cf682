// Package classic is the gateway for the protocol of the exercise: frames of 1,024 bytes.
//
// A classic client knows nothing of clusters. If something fails, the gateway retries the
// command or resumes the watch, or answers "error".
package classic

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// Config configures a [Gateway].
type Config struct {
	// Service returns what serves a client at an address that has not logged in. Required.
	Service func(address string) parley.Service
	// Login returns the service for a user who connects with a password; nil: no logins.
	Login parley.Login
	// FrameTimeout is how long the rest of a frame may take after its first byte; default 5 s.
	FrameTimeout time.Duration
	// CommandTimeout is how long a command may take before its answer is "error". It should
	// be longer than an election; default 5 s.
	CommandTimeout time.Duration
	// IdleTimeout closes a connection if the client's TCP confirms nothing of its mail for
	// this time; default 90 s. Clients themselves may be silent: TCP probes their hosts.
	IdleTimeout time.Duration
	// RedeliveryTime is how long mail is repeated to a client behind a proxy that reads it, but sends no
	// commands. It should be longer than TCP tries to reach a client that has gone; default 1 hour.
	RedeliveryTime time.Duration
	// WriteTimeout closes a connection if the client takes no data for this time; default 10 s.
	WriteTimeout time.Duration
	// Buffered is how many bytes may wait for a slow client. Then its mail and commands
	// pause. Mail waits in the mailbox. Default 256 KiB.
	Buffered int
	// Memory is for what waits for clients that do not read; nil: unlimited.
	Memory *fair.Semaphore
	// Logger; nil: none.
	Logger *slog.Logger
	// Metrics; nil: none.
	Metrics prometheus.Registerer
}

// Gateway serves classic connections.
type Gateway struct {
	cfg     Config
	log     *slog.Logger
	metrics metrics
	watches transport.Watches
	buffers wire.Buffers

	passive passiveReaders
}

// New returns a gateway.
func New(cfg Config) *Gateway {
	cfg.FrameTimeout = cmp.Or(cfg.FrameTimeout, 5*time.Second)
	cfg.CommandTimeout = cmp.Or(cfg.CommandTimeout, transport.DefaultCommandTimeout)
	cfg.IdleTimeout = cmp.Or(cfg.IdleTimeout, 90*time.Second)
	cfg.RedeliveryTime = cmp.Or(cfg.RedeliveryTime, time.Hour)
	cfg.WriteTimeout = cmp.Or(cfg.WriteTimeout, 10*time.Second)
	cfg.Buffered = cmp.Or(cfg.Buffered, 256<<10)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Gateway{
		cfg: cfg, log: cfg.Logger, metrics: newMetrics(cfg.Metrics), watches: transport.Watches{Log: cfg.Logger},
		passive: passiveReaders{after: cfg.RedeliveryTime, all: make(map[parley.Incarnation]passiveReader)},
	}
}

// Protocol is what a [transport.Server] needs to serve classic clients. Classic commands
// have no common beginning, so it must be the last protocol of the server.
func (g *Gateway) Protocol() transport.Protocol {
	return transport.Protocol{Name: "classic", Handle: func(ctx context.Context, nc net.Conn) { newConn(g, nc).serve(ctx) }}
}
