// Package node is one node of the cluster. It puts commands into the replicated log, keeps the
// log on disk, applies it to the state machine, and answers reads from there.
//
// These run from Open to Shutdown. Each file has the details:
//
//	Raft           its own goroutines, on node/internal/store and node/internal/link
//	proposer       one goroutine makes log entries, one answers the commands in them (propose.go)
//	notices        tell followers what is committed when no entry follows (notice.go)
//	reads          one round at a time finds the read index (read.go)
//	hub            delivers events to watches; its goroutine runs only while there are events (package watch)
//	follow         keeps track of who leads (leader.go)
//	lead           the leader's duties: limits, nodes, learners, old messages of rooms (duties.go)
//	alert          the leader sends alerts to the devices of users (alerts.go, package push)
//	boot           bootstraps or joins, then ends (boot.go)
//	crashes        starts an election when the leader has crashed (crash.go)
//	housekeeping   bounds the log, and watches the space on the disk (disk.go)
//	reconcileFiles      deletes and copies files (files.go)
//	askPeers       asks the other nodes for the ends of their logs, then ends (oldcopy.go)
package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/files"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/push"
	"github.com/parley-chat/parley/internal/watch"
	"github.com/parley-chat/parley/node/internal/link"
	"github.com/parley-chat/parley/node/internal/store"
)

// ErrDamaged is in the chain of every error that says that the data directory is damaged.
var ErrDamaged = store.ErrDamaged

// Node is one node of the cluster. Its methods are safe for concurrent use.
//
// Commands wait in a queue. If it is full, they are refused. A watch that is too slow for its
// queue reads the mailbox instead.
type Node struct {
	cfg     Config
	log     *slog.Logger
	started time.Time
	server  raft.ServerID
	metrics *metrics

	dir          *store.Dir
	store        *store.Store
	fsm          *fsm.FSM
	files        *files.Replicator
	link         *link.Transport
	raft         *raft.Raft
	entries      raft.LogStore // raft's log
	leaderCh     chan bool     // raft's NotifyCh
	observations chan raft.Observation

	voteRefusals chan struct{} // a token when this node has refused a candidate its vote

	proposer      *proposer
	notices       *commitNotices
	hub           *watch.Hub
	push          *push.Sender
	lists         *fair.CPULimiter // of the processors, for pages of names
	overviews     *fair.CPULimiter // the same for lists of conversations and of members
	leaderReads   *readRounds      // of this node as the leader
	followerReads *readRounds      // of this node as a follower: asks the leader
	leaderCheck   *leaderCheck

	leader        atomic.Pointer[leadership]
	leaderMu      sync.Mutex // held while leader is replaced
	activity      activity
	presence      presence
	snapshotAlarm snapshotAlarm
	voteGuard     voteGuard
	oldCopies     oldCopies

	failedTransfers failedTransfers
	departure       atomic.Pointer[departure] // nil: no node is being removed

	flushes flushStats // of the log

	space    atomic.Pointer[diskUsage] // on the disk; nil: not known
	diskFull atomic.Bool               // see nearlyFull

	replaced  atomic.Bool // see checkReplaced
	draining  atomic.Bool // see PrepareStop
	stopping  atomic.Bool
	quit      chan struct{}      // closed when the background goroutines are to end
	cancel    context.CancelFunc // of their context
	runningMu sync.Mutex
	running   sync.WaitGroup // no more are added once quit is closed

	shutdown sync.Once
	doneOnce sync.Once
	done     chan struct{}
	err      atomic.Pointer[error] // why the node failed
}

var _ parley.Subscriber = (*Node)(nil)

// Open checks the data in cfg.Dir and starts the node. ctx only limits the start. A node without
// data bootstraps or joins a cluster in the background.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	n := newNode(cfg.withDefaults())
	err := n.open(ctx)
	if err != nil {
		n.closeAfterFailedOpen()
		return nil, n.withAdvice(err)
	}
	return n, nil
}

func newNode(cfg Config) *Node {
	n := &Node{
		cfg: cfg, log: cfg.Logger, started: time.Now(), metrics: newMetrics(cfg.Metrics),
		leaderCh: make(chan bool, 64), observations: make(chan raft.Observation, 1), voteRefusals: make(chan struct{}, 1),
		quit: make(chan struct{}), done: make(chan struct{}),
	}
	n.hub = watch.NewHub(maxWatches)
	n.activity.minuteStart = n.started
	n.lists = fair.NewCPULimiter(runtime.GOMAXPROCS(0)/2, maxWaitingLists)
	n.overviews = fair.NewCPULimiter(runtime.GOMAXPROCS(0)/2, math.MaxInt) // thousands come back after a crash, and each needs one
	n.leader.Store(&leadership{since: n.started, changed: make(chan struct{})})
	return n
}

// open opens the files, and starts Raft and the background goroutines. The identity is written
// last. So after a crash there is no identity, or everything that belongs to it.
func (n *Node) open(ctx context.Context) (err error) {
	if n.dir, err = store.OpenDir(n.cfg.Dir, n.cfg.Name); err != nil {
		return err
	}
	n.server = raft.ServerID(n.dir.Server)
	n.link, err = link.New(link.Config{
		Inner: n.cfg.Network.Transport(), Server: n.server, HeartbeatEvery: n.cfg.HeartbeatTimeout / 3,
		OnInstall: n.onInstall, OnRefusal: func() { pause.Notify(n.voteRefusals) }, Clock: n.cfg.Clock, Logger: n.log,
		MayVote: n.voteGuard.check, OnOldCopy: n.onOldCopy,
		MaxVersion: fsm.Version, OnNewer: func(version uint64) { n.fatal(fsm.TooOld(version)) },
	})
	if err != nil {
		return err
	}
	n.store, err = n.dir.OpenStore(store.Config{Timeout: diskTimeout, Fatal: n.fatal, StageBytes: n.cfg.LogStageBytes, OnFlush: n.observeFlush})
	if err != nil {
		return err
	}
	statePath, err := n.dir.StatePath()
	if err != nil {
		return err
	}
	n.fsm, err = fsm.Open(fsm.Config{
		Dir: statePath, OnEvents: n.publish, Logger: n.log, Fatal: n.fatal,
		CheckpointBytes: n.cfg.CheckpointBytes, CheckpointEvery: n.cfg.CheckpointEvery,
	})
	if err != nil {
		return err
	}
	n.link.SetApplied(n.fsm.Applied)
	n.link.SetVersion(n.fsm.Version)
	n.link.SetDurable(n.store.Durable)
	empty, err := n.reconcileLog()
	if err != nil {
		return err
	}
	if err := n.openFiles(); err != nil {
		return err
	}
	if err := n.dir.Commit(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := n.startRaft(); err != nil {
		return err
	}
	n.start(empty)
	return nil
}

// reconcileLog compares the log with the state. It reports whether both are empty.
func (n *Node) reconcileLog() (empty bool, err error) {
	snapshots, err := n.fsm.Snapshots().List()
	if err != nil {
		return false, err
	}
	if len(snapshots) == 0 {
		if err := n.store.Reconcile(0, 0); err != nil {
			return false, err
		}
		return n.store.Empty()
	}
	if err := n.store.Reconcile(snapshots[0].Index, snapshots[0].Term); err != nil {
		return false, err
	}
	return false, n.compact(n.cfg.TrailingLogs)
}

func (n *Node) startRaft() (err error) {
	n.entries = n.store.Log()
	n.store.Attach()
	started := make(chan struct{})
	go func() { // its own goroutine, since a storage error ends the one that meets it
		defer close(started)
		n.raft, err = raft.NewRaft(n.raftConfig(), durable{n.fsm, n.store}, n.entries, n.store.Stable(), n.fsm.Snapshots(), n.link)
	}()
	<-started
	if failure := n.Err(); failure != nil {
		return failure
	}
	if err != nil {
		return err
	}
	n.raft.RegisterObserver(raft.NewObserver(n.observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RaftState:
			return true
		}
		return false
	}))
	n.link.SetWanted(n.replicates)
	n.link.SetFollowing(n.follows)
	n.link.SetEntry(n.store.EntryID)
	n.link.SetCheck(n.checkLeaderLog)
	n.store.SetLeads(func() bool { return n.raft.State() == raft.Leader })
	n.link.Start()
	return nil
}

func (n *Node) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = n.server
	c.HeartbeatTimeout = n.cfg.HeartbeatTimeout
	c.ElectionTimeout = n.cfg.HeartbeatTimeout
	c.LeaderLeaseTimeout = n.cfg.HeartbeatTimeout
	c.CommitTimeout = n.cfg.CommitTimeout
	c.MaxAppendEntries = maxAppendEntries
	c.TrailingLogs = n.cfg.TrailingLogs
	c.SnapshotThreshold = snapshotThreshold
	c.SnapshotInterval = n.cfg.SnapshotInterval
	c.NoSnapshotRestoreOnStart = true // the state machine is at its checkpoint already
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.NotifyCh = n.leaderCh
	c.Logger = newRaftLogger(n.log)
	return c
}

// start runs the background goroutines.
func (n *Node) start(empty bool) {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	n.leaderCheck = &leaderCheck{n: n}
	n.leaderReads = &readRounds{n: n, find: func() (uint64, error) { return n.leaderReadIndex(ctx) }}
	n.followerReads = &readRounds{n: n, find: func() (uint64, error) { return n.askReadIndex(ctx) }}
	n.proposer = newProposer(n)
	n.notices = newCommitNotices(n)
	n.push = push.New(push.Config{State: n.fsm, Now: n.Now, Logger: n.log, Metrics: n.metrics.reg})
	n.metrics.registerNode(n)
	n.refreshLeader()
	n.barRemoved()
	n.background(n.proposer.propose)
	n.background(n.proposer.deliverResults)
	n.background(func() { n.notices.run(ctx) })
	n.background(func() { n.trackLeader(ctx) })
	n.background(func() { n.runDuties(ctx) })
	n.background(func() { n.sendNotifications(ctx) })
	n.background(func() { n.watchCrashes(ctx) })
	n.background(func() { n.housekeeping(ctx) })
	n.background(func() { n.reconcileFiles(ctx) })
	n.background(func() { n.askPeers(ctx) })
	if empty {
		n.background(func() { n.boot(ctx) })
	}
}

// publish is called with the events of each batch that was applied.
func (n *Node) publish(events []fsm.Event) {
	n.activity.countMessages(events)
	n.hub.Publish(events)
}

// background runs f on a goroutine that Shutdown waits for. It returns false if the node stops.
func (n *Node) background(f func()) bool {
	n.runningMu.Lock()
	defer n.runningMu.Unlock()
	if n.stopped() {
		return false
	}
	n.running.Add(1)
	go func() {
		defer n.running.Done()
		f()
	}()
	return true
}

// stopped reports whether the background goroutines must end.
func (n *Node) stopped() bool {
	select {
	case <-n.quit:
		return true
	default:
		return false
	}
}

// replicates reports whether this node still leads in a term, and a server is still in the
// cluster.
func (n *Node) replicates(term uint64, id raft.ServerID) bool {
	if n.raft.State() != raft.Leader || n.raft.CurrentTerm() != term {
		return false
	}
	for _, s := range n.servers() {
		if s.ID == id {
			return true
		}
	}
	return false
}

// follows reports whether this node follows a leader in a term. Raft stores a new
// term, and then sets it, before it votes in it.
func (n *Node) follows(term uint64, leader raft.ServerID) bool {
	_, now := n.raft.LeaderWithID()
	return now == leader && n.raft.State() == raft.Follower && n.raft.CurrentTerm() == term
}

// servers returns a copy of Raft's latest configuration.
func (n *Node) servers() []raft.Server {
	return slices.Clone(n.raft.GetConfiguration().Configuration().Servers)
}

// InCluster reports whether this node is in a cluster. A new node first waits for the others.
func (n *Node) InCluster() bool { return len(n.servers()) > 0 }

// fatal records why the node cannot continue, and refuses everything from then on. It closes no
// files, because the disk may hang. The process must end.
func (n *Node) fatal(err error) {
	n.doneOnce.Do(func() {
		var told *adviceError
		if err = n.withAdvice(err); !errors.As(err, &told) {
			err = &adviceError{err, fmt.Sprintf("check the disk that holds %s, its health and its free space, then start the node again", n.cfg.Dir)}
		}
		n.err.Store(&err)
		n.stopping.Store(true)
		if n.link != nil {
			n.link.Refuse()
		}
		n.hub.Close(errStopping)
		close(n.done)
	})
}

// withAdvice adds to an error what to do about it.
func (n *Node) withAdvice(err error) error {
	var told *adviceError
	switch {
	case errors.As(err, &told):
		return err
	case errors.Is(err, fsm.ErrVersion):
		return &adviceError{err, "install the program that the other nodes run, which 'parley status' shows, and start the node again"}
	case errors.Is(err, ErrDamaged), errors.Is(err, fsm.ErrEntry):
		return &adviceError{err, fmt.Sprintf("check this host's disk and memory; then move %s away and start node %s again with --join and an empty data directory, while the other nodes run", n.cfg.Dir, n.cfg.Name)}
	}
	return err
}

// adviceError is an error with what to do about it.
type adviceError struct {
	err    error
	advice string
}

func (a *adviceError) Error() string { return a.err.Error() + "; what to do: " + a.advice }
func (a *adviceError) Unwrap() error { return a.err }

// Done is closed when the node has stopped, after Shutdown or because it failed.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err is why the node failed, with what to do about it. The process must then
// end at once, with a non-zero status and without Shutdown. It is nil as long as
// the node runs and after a Shutdown.
func (n *Node) Err() error {
	if err := n.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Digest returns a checksum of the whole state after the log entry at index. It is the same
// on all nodes at that index.
func (n *Node) Digest() (index uint64, sum string, err error) { return n.fsm.Digest() }
