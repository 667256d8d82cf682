package server

import (
	"net/netip"
	"time"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// Settings say which node to run. Start with [DefaultSettings].
type Settings struct {
	// Node configures the replicated part. [Run] sets PeerAddr, Public, Members, Network,
	// Warnings, Program, Logger and Metrics.
	Node  node.Config
	Peers map[string]string // peer address of every node in the cluster, by name
	Certs string            // directory with ca.pem and the node's certificate and key

	ClientListen    string
	ClientPlaintext bool     // serve clients without TLS
	KillButton      bool     // people on this machine can kill the node from the page; for parley dev
	ClientCert      string   // file; "" means the node's own certificate
	ClientKey       string   // file, for ClientCert
	IRCListen       string   // "" means no IRC
	IRCTLSListen    string   // "" means no IRC over TLS
	WebOrigins      []string // addresses of the chat page beside those of the nodes
	MaxConns        int      // maximum client connections
	TrustedProxies  []netip.Prefix
	// IdleTimeout closes the connections of clients that have gone. Nodes probe clients more often.
	// 0 means the default of each protocol. It is no flag: only tests need another value.
	IdleTimeout time.Duration

	PeerListen  string
	OpsListen   string
	AdminSocket string // "" means admin.sock in Node.Dir
	AdminListen string // "" means no listener, only the socket

	// CommandTimeout is how long a client waits for an answer. It should be longer
	// than the election of a leader.
	CommandTimeout time.Duration
	DrainTimeout   time.Duration // maximum time from the signal to stop until the node has stopped
}

// DefaultSettings returns the settings of a node that has no name, data and
// certificates yet.
func DefaultSettings() Settings {
	return Settings{
		Node:           node.Config{Limits: fsm.Limits{}.WithDefaults(), HeartbeatTimeout: node.DefaultHeartbeatTimeout},
		ClientListen:   ":3000",
		PeerListen:     ":7000",
		OpsListen:      "127.0.0.1:8080",
		MaxConns:       transport.DefaultMaxConns,
		CommandTimeout: transport.DefaultCommandTimeout,
		DrainTimeout:   transport.DefaultDrainTimeout,
	}
}

// maxFrame returns the maximum size of a client's request and of its answer. A
// message has its names and numbers beside the body.
func (s *Settings) maxFrame() int {
	return max(wire.DefaultMaxFrame, int(s.Node.Limits.BodyBytes)+8<<10)
}
