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

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/disk"
)

// Network connects a node with the others. Nodes are addressed by name, and the network knows
// their addresses.
type Network interface {
	// Transport carries Raft's own messages. A raft.ServerAddress is a node name.
	Transport() raft.Transport
	// Peer returns the link to a node for forwarded commands and calls. It does not connect.
	Peer(name string) Peer
	// Crashed reports the name of a node whose process has crashed. Its connection ended, and
	// its port refuses new ones. The report may be late or wrong. The channel is never closed.
	Crashed() <-chan string
	// SetAddr tells the network the address of a node.
	SetAddr(name, addr string)
	// RevokeCerts refuses the certificates of a node that were made before a time. Peer.Err at that node
	// has CodePermissionDenied.
	RevokeCerts(name string, before time.Time)
}

// Peer is the link to one node.
type Peer interface {
	// Err says why there is no connection. It is nil if there is one.
	Err() error
	// Start forwards a command, with the contract of [parley.Service]. At the
	// other end it reaches [Node.Local].
	Start(ctx context.Context, r parley.Request, done func(parley.Result, error))
	// Call sends a request to the node itself. At the other end it reaches
	// [Node.HandleCall].
	Call(ctx context.Context, method string, body []byte) ([]byte, error)
	// CallFiles is Call for files, and delays no other calls. At the other end it reaches [Node.HandleFiles].
	CallFiles(ctx context.Context, head []byte, body *io.SectionReader) ([]byte, error)
}

// Config says how to open a Node.
type Config struct {
	Name string // node name, as in its certificate. Required
	Dir  string // data directory; it is created when missing. Required

	ClientAddr string // host:port at which clients reach this node; told to the others
	PeerAddr   string // host:port at which other nodes reach this one
	Public     bool   // clients on other machines can reach this node; told to the others

	BinaryVersion string // version of this program, such as v1.2.0; told to the others

	// Members are the names of all nodes of a new cluster, including this one, and the same on
	// each node. When the cluster exists, they only say which nodes to ask.
	Members []string
	// Join makes a node without data join an existing cluster, which it finds through Members.
	// It has no effect on a node with data.
	Join bool

	LogStageBytes int64 // size of the file that takes the newest entries; default 16 MiB, tests use less

	Network Network    // how to reach the others. Required
	Limits  fsm.Limits // quotas that this node sets when it leads; default: those of fsm.Limits

	HeartbeatTimeout time.Duration // time without a heartbeat before an election; default 250 ms; raise it if hosts or disks stall
	CommitTimeout    time.Duration // time after which Raft repeats the commit index to followers; default 250 ms
	SnapshotInterval time.Duration // time between two checks whether the log must be compacted; default 15 s

	QueueCommands int    // maximum number of commands in the queue for the log; default 16384
	QueueBytes    int    // maximum bytes in that queue; default 32 MiB
	BatchCommands int    // maximum number of commands in one log entry; default 1024
	InFlight      int    // maximum number of log entries in flight; default 4
	TrailingLogs  uint64 // entries kept for followers that lag; default 10240, see MinTrailingLogs
	LogBytes      int    // bytes of the log from which on fewer entries are kept; default 256 MiB

	CheckpointBytes int64         // as in fsm.Config; default 64 MiB
	CheckpointEvery time.Duration // as in fsm.Config; default 30 s

	// DiskSpace returns the free space and the size of the disk that has a directory. Default:
	// what the system says.
	DiskSpace func(dir string) (free, size uint64, err error)

	Clock func() time.Time // the wall clock; default time.Now; tests make it wrong

	// Warnings returns warnings for operators, for example about a certificate that ends soon.
	// They are in the Detail of [parley.Status]. Default: none.
	Warnings func() []string

	Logger  *slog.Logger          // default: discard
	Metrics prometheus.Registerer // default: none
}

// MinTrailingLogs is the minimum of TrailingLogs. It is more than Raft's SnapshotThreshold, and
// far more than a leader can have uncommitted. With less, a follower that has installed a snapshot
// may need the next one already (hashicorp/raft #697). Simulated clusters keep less, so that they
// need snapshots at all.
const (
	MinTrailingLogs   = 10240
	snapshotThreshold = 8192
)

// DefaultHeartbeatTimeout is short, so that an election begins soon after a leader's crash. It is
// longer than most hosts and disks stall. See docs/adr/0015.
const DefaultHeartbeatTimeout = 250 * time.Millisecond

const (
	// diskTimeout is the maximum time of one operation on the log. A slower disk counts
	// as broken and ends the node.
	diskTimeout = 5 * time.Second
	// proposeTimeout is the maximum time until Raft accepts an entry.
	proposeTimeout = time.Second
	// batchBytes is the size from which an entry takes no more commands.
	batchBytes = 256 << 10
	// maxWatches is the maximum number of watches of one mailbox on this node.
	maxWatches = 128
)

// maxAppendEntries is the maximum number of entries in one Raft message. Each has about batchBytes
// at most. See docs/adr/0011.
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
	}
	return nil
}
