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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// Config configures a [Gateway].
type Config struct {
	// Service returns the service for an anonymous client at an address. Required.
	Service func(address string) parley.Service
	// Login returns the service for a user who connects with a password. If it is nil, logins fail.
	Login parley.Login
	// FrameTimeout is how long the rest of a frame may take after its first byte; default 5 s.
	FrameTimeout time.Duration
	// CommandTimeout is how long a command may take before its answer is "error". It should
	// be longer than an election; default 5 s.
	CommandTimeout time.Duration
	// IdleTimeout closes a connection if the client's TCP acknowledges none of its outstanding mail for
	// this time; default 90 s. A client may stay silent forever, because TCP keep-alive checks its host.
	IdleTimeout time.Duration
	// RedeliveryTime is how long a message is delivered again on each connect to a client behind a proxy
	// that reads but never sends a command. It should be longer than TCP keeps retransmitting to a
	// vanished client; default 1 hour.
	RedeliveryTime time.Duration
	// WriteTimeout closes a connection if the client takes no data for this time; default 10 s.
	WriteTimeout time.Duration
	// Buffered is how many bytes may be queued for a slow client before backpressure pauses its commands
	// and its mail, which then stays in the mailbox. Default 256 KiB.
	Buffered int
	// Memory limits the bytes buffered for all slow clients. If it is nil, there is no limit.
	Memory *fair.Semaphore
	// Logger receives the gateway's log. If it is nil, nothing is logged.
	Logger *slog.Logger
	// Metrics is where the gateway registers its metrics. It may be nil.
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
		cfg:     cfg,
		log:     cfg.Logger,
		metrics: newMetrics(cfg.Metrics),
		watches: transport.Watches{Log: cfg.Logger},
		passive: passiveReaders{after: cfg.RedeliveryTime, all: make(map[parley.Incarnation]passiveReader)},
	}
}

// Protocol is what a [transport.Server] needs to serve classic clients. Classic commands have no common
// prefix, so it must be the last protocol of the server.
func (g *Gateway) Protocol() transport.Protocol {
	return transport.Protocol{Name: "classic", Handle: func(ctx context.Context, nc net.Conn) {
		newConn(g, nc).serve(ctx)
	}}
}
