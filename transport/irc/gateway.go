// Package irc is the gateway for IRC clients. The nick of a client is the name of a user, and
// channels are rooms. Nothing of IRC is in the log.
//
// A user stays in a room while no client is connected. The next client is back in the user's
// rooms, and gets what was said meanwhile.
package irc

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/transport"
)

// Config configures a [Gateway].
type Config struct {
	// Node is the name of the node. Required.
	Node string
	// Version is the version of the program.
	Version string
	// WebURL is where browsers find the chat page, such as https://chat.example.org. Files are links to it.
	WebURL string
	// Service returns what serves a client at an address that has not logged in. Required.
	Service func(address string) parley.Service
	// Login returns the service for a user. Required.
	Login parley.Login
	// CommandTimeout is how long a command may take. Then the client gets an error. It should
	// be longer than an election; default 5 s.
	CommandTimeout time.Duration
	// IdleTimeout is how long a client may be silent before it gets a PING. The client must
	// answer within 4/3 of this time. Default 45 s, because balancers end a connection that is quiet for 50 s.
	IdleTimeout time.Duration
	// Leadership says whether the leader is missing. Then the clients get a notice. nil: it never is.
	Leadership parley.Leadership
	// Nodes returns the names of all nodes; nil: this is the only one. Call sends a request to the
	// gateway of another node, where [Gateway.HandleCall] answers it.
	Nodes func() []string
	Call  func(ctx context.Context, node string, body []byte) ([]byte, error)
	// Memory is for what waits for clients that do not read; nil: unlimited.
	Memory *fair.Semaphore
	// Logger; nil: none.
	Logger *slog.Logger
}

// Gateway serves IRC connections. It has no goroutines of its own. Timers look at the rooms
// that have clients on this node, and tell the other gateways who is here.
type Gateway struct {
	cfg           Config
	log           *slog.Logger
	started       time.Time
	open          atomic.Int64    // all connections
	leaderMissing atomic.Bool     // the leader is missing, and the clients know it
	pollSlots     *fair.Semaphore // limits the looks that timers start, by the address of the client that asks

	watches   transport.Watches
	encodings transport.Encodings // their forms are capabilities

	roster

	peersMu sync.Mutex       // locked after picture.mu
	peers   map[string]*peer // the gateways of the other nodes, by node
}

// New returns a gateway.
func New(cfg Config) *Gateway {
	cfg.CommandTimeout = cmp.Or(cfg.CommandTimeout, transport.DefaultCommandTimeout)
	cfg.IdleTimeout = cmp.Or(cfg.IdleTimeout, 45*time.Second)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	g := &Gateway{cfg: cfg, log: cfg.Logger, started: time.Now(), pollSlots: fair.NewSemaphore(4, "looks at rooms"), peers: make(map[string]*peer)}
	g.watches.Log = g.log
	g.roster = roster{
		server: cfg.Node + serverSuffix, broadcast: g.broadcastToPeers, onTick: g.tick,
		users: make(map[string]*user), external: make(map[string]*externalUser), rooms: make(map[string]*room), monitors: make(map[string]map[*conn]struct{}),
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

// serverSuffix makes the name of a node the name of a server, which has a dot.
const serverSuffix = ".parley"

// fold returns the key of a user or a room, as the cluster has it.
func fold(s string) string { return name.Key(s) }
