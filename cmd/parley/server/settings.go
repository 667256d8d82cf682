package server

import (
	"net/netip"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// Values of Settings.ACME.
const (
	DefaultACME = "https://acme-v02.api.letsencrypt.org/directory" // Let's Encrypt
	NoACME      = "none"                                           // order nothing
)

// Settings configure a node and its listeners. Start with [DefaultSettings].
type Settings struct {
	// Node configures the replicated part. [Run] sets PeerAddr, Public, WebURL, Members, Network,
	// JoinSecret, JoinSettings, StartClosed, Warnings, BinaryVersion, Logger and Metrics.
	Node  node.Config
	Peers map[string]string // peer address of every node in the cluster, by name
	// JoinSecret lets the nodes in Peers learn each other's keys while they have no data. It is
	// never logged.
	JoinSecret string

	// Domain is the cluster's DNS name in lower case, such as chat.example.org, or "". The web client
	// is served under it, and the certificate for clients names it.
	Domain string
	// ACME is the directory URL of the authority from which the cluster orders that certificate, or
	// [NoACME]. Nothing is ordered without Domain, or with ClientCert or ClientPlaintext.
	ACME string

	// Open starts a new cluster with the policy that needs neither logins nor invitations. An existing
	// cluster keeps its policy.
	Open bool

	ClientListen    string
	ClientPlaintext bool     // serve clients without TLS
	KillButton      bool     // let local users kill the node from the web client; for 'parley dev'
	ClientCert      string   // file with the certificate shown to clients; "" means client.pem in Node.Dir
	ClientKey       string   // file with the private key for ClientCert
	IRCListen       string   // "" means no IRC
	IRCTLSListen    string   // "" means no IRC over TLS
	WebOrigins      []string // origins of the web client in addition to the nodes' own addresses
	MaxConns        int      // maximum client connections
	TrustedProxies  []netip.Prefix
	// IdleTimeout closes a connection after this long without a sign of life from the client; nodes
	// send keepalives more often than that. 0 selects each protocol's default. It has no flag,
	// because only tests change it.
	IdleTimeout time.Duration

	PeerListen  string
	OpsListen   string
	AdminSocket string // "" means admin.sock in Node.Dir

	// CommandTimeout is how long a client waits for an answer. It should be longer
	// than the election of a leader.
	CommandTimeout time.Duration
	DrainTimeout   time.Duration // maximum time from the signal to stop until the node has stopped
}

// DefaultSettings returns the settings of a node that has no name and no data directory yet.
func DefaultSettings() Settings {
	return Settings{
		Node:           node.Config{Limits: fsm.Limits{}.WithDefaults(), HeartbeatTimeout: node.DefaultHeartbeatTimeout},
		ACME:           DefaultACME,
		ClientListen:   ":3000",
		PeerListen:     ":7000",
		OpsListen:      "127.0.0.1:8080",
		MaxConns:       transport.DefaultMaxConns,
		CommandTimeout: transport.DefaultCommandTimeout,
		DrainTimeout:   transport.DefaultDrainTimeout,
	}
}

// maxFrame returns the maximum size in bytes of a request or response. It fits the largest message
// body, plus 8 KiB for names, numbers and attributes.
func (s *Settings) maxFrame() int {
	return max(wire.DefaultMaxFrame, int(s.Node.Limits.BodyBytes)+8<<10)
}

// maxPeerFrame is maxFrame between nodes, where a webhook's post has its alerts in addition to its text.
func (s *Settings) maxPeerFrame() int { return s.maxFrame() + parley.MaxAlertsSize }
