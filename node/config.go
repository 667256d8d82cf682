package node

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/trust"
)

// Network connects a node with the others. Nodes are addressed by name, and the network knows
// their addresses.
type Network interface {
	// Transport carries Raft's own messages. A raft.ServerAddress is a node name.
	Transport() raft.Transport
	// Peer returns the handle for forwarding commands and making calls to a node. Getting the
	// handle does not open a connection.
	Peer(name string) Peer
	// Crashed delivers the name of a node whose process seems to have crashed: its connection was
	// closed, and its port refuses new ones. A report may be late or wrong. The channel is never closed.
	Crashed() <-chan string
	// SetKey sets the key with which this node identifies itself. It is called once, before the methods below.
	SetKey(key trust.Key)
	// SetNodes sets the keys and addresses of the other nodes. A connection exists only while each end's list
	// has the other's key; those that no longer do are closed when SetNodes returns. If only the other
	// end's list lacks the key, Peer.Err wraps a [trust.UnknownKeyError].
	SetNodes(list trust.List)
	// Join sends a request to a node whose key is not known, at to.Addr or at the address that is configured
	// for to.Name. At the other end it reaches [Node.HandleJoin], if [Node.JoinSecret] has the secret of
	// cred. Otherwise the error wraps trust.ErrCredential.
	Join(ctx context.Context, to trust.Node, cred trust.Credential, request []byte) ([]byte, error)
	// Probe returns nil if a process with the key of the given node accepts connections, whatever the lists say.
	Probe(ctx context.Context, to trust.Node) error
}

// Peer is the connection to one other node.
type Peer interface {
	// Err returns why the node is not connected, or nil if it is.
	Err() error
	// Start forwards a command, with the contract of [parley.Service]. At the
	// other end it reaches [Node.Local].
	Start(ctx context.Context, r parley.Request, done func(parley.Result, error))
	// Call makes a remote procedure call to the node. At the other end it reaches [Node.HandleCall].
	Call(ctx context.Context, method string, body []byte) ([]byte, error)
	// CallFiles is like Call, but for file transfers, which must not delay other calls. At the other
	// end it reaches [Node.HandleFiles].
	CallFiles(ctx context.Context, head []byte, body *io.SectionReader) ([]byte, error)
	// Interrupt stops waiting for the answers to the forwarded commands. They fail with CodeInterrupted.
	Interrupt()
	// SetFar is called about once a second, and says whether the node is far away.
	SetFar(far bool)
}

// Config configures a Node. Fields that are not marked as required may be left zero.
type Config struct {
	Name string // the node's name; required
	Dir  string // the data directory, which is created if it is missing; required

	// The node announces these to the rest of the cluster.
	ClientAddr    string // the host:port at which clients reach this node
	PeerAddr      string // the host:port at which other nodes reach this node
	Public        bool   // clients on other machines can reach this node
	WebURL        string // the origin of this node's web client, for the links in notifications; may be ""
	BinaryVersion string // the version of this binary, such as v1.2.0

	// Members are the names of all nodes of a new cluster, including this one. They must be the same
	// on each node. Once the cluster exists, they only tell a node without data whom to contact.
	Members []string
	// Join makes a node without data join an existing cluster, which it finds through Members.
	// It has no effect on a node with data.
	Join bool
	// StartClosed makes a new cluster require logins and invitations from its first entry, if this node
	// is its first leader. An existing or restored cluster keeps its policy. See docs/adr/0121.
	StartClosed bool
	// JoinSecret lets nodes without data learn each other's keys. It is a permanent token for the names in
	// Members and in the cluster, of at least trust.MinSecretBytes. A node with data only checks it, so it can
	// change at any time. If it is "", nodes can join only with a token; see [Node.AddToken].
	JoinSecret string
	// JoinSettings are passed to a node that joins, as the result of [Join].
	JoinSettings map[string]string

	// LogStageBytes is the size of the staging file, to which new log entries are written first.
	// The default is 16 MiB. Tests use less.
	LogStageBytes int64

	Network Network    // connects this node to the others; required
	Limits  fsm.Limits // the quotas that this node sets for the cluster when it leads; defaults as in fsm.Limits

	// HeartbeatTimeout is how long a follower waits for a heartbeat before it starts an election.
	// The default is 250 ms. Raise it if hosts or disks stall. The time for distance is added automatically.
	HeartbeatTimeout time.Duration
	// CommitTimeout is the idle time after which Raft resends the commit index to followers.
	// The default is 250 ms.
	CommitTimeout time.Duration
	// SnapshotInterval is how often Raft checks whether to compact the log. The default is 15 s.
	SnapshotInterval time.Duration

	QueueCommands int    // the most commands that may wait to be proposed; default 16384
	QueueBytes    int    // the most bytes of commands that may wait to be proposed; default 32 MiB
	BatchCommands int    // the most commands in one log entry; default 1024
	InFlight      int    // the most log entries that are proposed and not yet applied, on a LAN; default 4
	TrailingLogs  uint64 // the entries that compaction leaves for lagging followers; default MinTrailingLogs
	LogBytes      int    // the size of the log above which compaction leaves fewer entries; default 256 MiB

	CheckpointBytes int64         // passed on to [fsm.Config]; default 64 MiB
	CheckpointEvery time.Duration // passed on to [fsm.Config]; default 30 s

	// DiskSpace returns the free and the total bytes of the disk that holds dir. By default, it asks
	// the operating system.
	DiskSpace func(dir string) (free, size uint64, err error)

	Clock func() time.Time // the wall clock; default time.Now; tests use it to simulate clock skew

	// Warnings returns additional warnings for operators, for example about a certificate that
	// expires soon. They appear in the Detail of the result of [parley.Status].
	Warnings func() []string

	Logger  *slog.Logger          // nil discards the log
	Metrics prometheus.Registerer // nil exports no metrics

	// WrapStableStore, if not nil, wraps the store of the term and the vote. Simulations use it to delay writes.
	WrapStableStore func(raft.StableStore) raft.StableStore
}

// MinTrailingLogs is the lowest safe value of Config.TrailingLogs. It exceeds Raft's
// SnapshotThreshold, and by far the number of entries that a leader can have uncommitted. With
// less, a follower that has just installed a snapshot may already need the next one
// (hashicorp/raft #697). Simulated clusters use less on purpose, to exercise snapshots.
const (
	MinTrailingLogs   = 10240
	snapshotThreshold = 8192
)

// DefaultHeartbeatTimeout is short enough for a quick election after the leader fails, yet longer
// than the usual stalls of hosts and disks. See docs/adr/0015.
const DefaultHeartbeatTimeout = 250 * time.Millisecond

const (
	// diskTimeout is how long one operation on the log may take. A slower disk counts as broken,
	// and the node exits.
	diskTimeout = 5 * time.Second
	// proposeTimeout is how long the proposer waits for Raft to accept a new entry.
	proposeTimeout = time.Second
	// batchBytes is the size at which a log entry is full, and takes no more commands.
	batchBytes = 256 << 10
	// maxWatches is the maximum number of watches of one mailbox on this node.
	maxWatches = 128
)

// maxAppendEntries is the most entries that Raft puts into one AppendEntries request. Together with
// batchBytes, it bounds the size of the request. Package link adds more if they are small. See docs/adr/0011.
const maxAppendEntries = 128

func (c Config) withDefaults() Config {
	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, DefaultHeartbeatTimeout)
	c.CommitTimeout = cmp.Or(c.CommitTimeout, 250*time.Millisecond)
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval, 15*time.Second)
	c.QueueCommands = cmp.Or(c.QueueCommands, 16384)
	c.QueueBytes = cmp.Or(c.QueueBytes, 32<<20)
	c.BatchCommands = cmp.Or(c.BatchCommands, 1024)
	c.InFlight = cmp.Or(c.InFlight, 4)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, MinTrailingLogs)
	c.LogBytes = cmp.Or(c.LogBytes, 256<<20)
	c.BatchCommands = min(c.BatchCommands, fsm.MaxOps)
	c.Limits = c.Limits.WithDefaults()
	if len(c.Members) == 0 {
		c.Members = []string{c.Name}
	}
	if c.DiskSpace == nil {
		c.DiskSpace = disk.Space
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.Warnings == nil {
		c.Warnings = func() []string { return nil }
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c
}

func (c Config) validate() error {
	switch {
	case c.Name == "":
		return errors.New("node: Config.Name is empty")
	case c.Dir == "":
		return errors.New("node: Config.Dir is empty")
	case c.Network == nil:
		return errors.New("node: Config.Network is nil")
	case c.JoinSecret != "":
		return trust.CheckSecret(c.JoinSecret)
	}
	return nil
}
