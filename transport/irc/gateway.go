// Package irc is the gateway for IRC clients. A nick is the name of a user, and a channel is a room.
// Nothing specific to IRC is stored in the Raft log.
//
// As with a bouncer, a user stays in a room while no client is connected. The next client rejoins
// the user's rooms automatically, and receives the messages that it has missed.
package irc

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/transport"
)

// Config configures a [Gateway].
type Config struct {
	// Node is the name of the node. Required.
	Node string
	// Version is the version of the binary.
	Version string
	// WebURL is the base URL of the web client, such as https://chat.example.org. IRC clients get
	// files as links to it.
	WebURL string
	// Origins returns the base URLs at which any node takes uploads, including WebURL. A link to such an
	// upload in a message becomes its file. If Origins is nil, no link does.
	Origins func() []string
	// Service returns the service for an anonymous client at an address. Required.
	Service func(address string) parley.Service
	// Login returns the service for a user. Required.
	Login parley.Login
	// CommandTimeout is how long a command may take before the client gets an error. It should be
	// longer than an election. The default is 5 s.
	CommandTimeout time.Duration
	// IdleTimeout is how long a client may be silent before it gets a PING, which it must answer
	// within 4/3 of this time. The default is 45 s, because load balancers commonly close
	// connections that are idle for 50 s.
	IdleTimeout time.Duration
	// Leadership tells when the node has lost the leader or is sick, so that clients can be sent a notice.
	// It may be nil.
	Leadership parley.Leadership
	// Nodes returns the names of all nodes. If it is nil, this is the only node.
	Nodes func() []string
	// Call sends a request to the gateway of another node, where [Gateway.HandleCall] answers it.
	Call func(ctx context.Context, node string, body []byte) ([]byte, error)
	// Memory limits the bytes buffered for slow clients. If it is nil, there is no limit.
	Memory *fair.Semaphore
	// Logger receives the gateway's log. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// Gateway serves IRC connections. It has no long-running goroutines: timers ask who is online in the
// rooms that have clients on this node, and send heartbeats to the gateways of the other
// nodes.
type Gateway struct {
	cfg     Config
	log     *slog.Logger
	started time.Time
	open    atomic.Int64 // number of connections, registered or not
	trouble atomic.Int32 // the nodeTrouble of which the clients have last been told

	watches   transport.Watches
	encodings transport.Encodings // caches encoded messages for each set of capabilities

	roster

	peersMu sync.Mutex       // guards peers; when both are needed, lock roster.mu first
	peers   map[string]*peer // the gateways of the other nodes, by node
}

// New returns a gateway.
func New(cfg Config) *Gateway {
	cfg.CommandTimeout = cmp.Or(cfg.CommandTimeout, transport.DefaultCommandTimeout)
	cfg.IdleTimeout = cmp.Or(cfg.IdleTimeout, 45*time.Second)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	g := &Gateway{
		cfg:     cfg,
		log:     cfg.Logger,
		started: time.Now(),
		peers:   make(map[string]*peer),
	}
	g.watches.Log = g.log
	g.roster = roster{
		server:      cfg.Node + serverSuffix,
		broadcast:   g.broadcastToPeers,
		onTick:      g.tick,
		users:       make(map[string]*user),
		external:    make(map[string]*externalUser),
		rooms:       make(map[string]*room),
		monitors:    make(map[string]map[*conn]struct{}),
		silentNodes: make(map[string]bool),
	}
	return g
}

// Protocol is what a [transport.Server] needs to serve IRC clients.
func (g *Gateway) Protocol() transport.Protocol {
	return transport.Protocol{Name: "irc", Handle: func(ctx context.Context, nc net.Conn) {
		g.open.Add(1)
		defer g.open.Add(-1)
		newConn(g, nc).serve(ctx)
	}}
}

// serverSuffix turns a node name into an IRC server name, which must contain a dot.
const serverSuffix = ".parley"

// fold returns the key of a user or room: its name, case-folded as the cluster does it.
func fold(s string) string { return name.Key(s) }
