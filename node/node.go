// Package node implements one node of the cluster. It proposes commands to the replicated Raft log,
// stores the log on disk, applies it to the state machine, and answers queries from that state.
//
// These parts run from Open to Shutdown. The named files have the details:
//
//	Raft                runs its own goroutines, on top of node/internal/store and node/internal/link
//	proposer            batches commands into log entries, and delivers their results (propose.go)
//	noticeSender        tells followers of a commit when no further entry does (commitnotice.go)
//	noticeReceiver      passes that on to a follower's Raft (commitnotice.go)
//	readRounds          finds the read index for linearizable queries (read.go)
//	hub                 delivers new messages to watches (package watch)
//	trackLeader         keeps track of who leads, and of who should (leader.go)
//	runDuties           does the leader's periodic work: quotas, learners, retention (duties.go)
//	sendNotifications   sends push notifications from the leader (notifications.go, package push)
//	boot                forms or joins a cluster, and then exits (boot.go; the other side is in admit.go)
//	watchLeader         starts an election when the leader has crashed or is silent (crash.go, silence.go)
//	pingNode            measures the round trip to one other node, and learns its health (roundtrip.go, timeouts.go)
//	runProbes           times reads, to find out whether this node is sick (health.go, package health)
//	housekeeping        trims the log, monitors disk space, and stores the last contact (disk.go, contact.go)
//	reconcileFiles      deletes unused attachments, and copies missing ones (files.go)
//	compactJob          rewrites the data directory while 'parley admin compact' runs (compactor.go)
//	askPeers            compares logs with the other nodes at startup, and then exits (oldcopy.go)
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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/watch"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node/files"
	"github.com/parley-chat/parley/node/internal/health"
	"github.com/parley-chat/parley/node/internal/link"
	"github.com/parley-chat/parley/node/internal/push"
	"github.com/parley-chat/parley/node/internal/store"
)

// ErrDamaged is wrapped by every error that reports corruption in the data directory.
var ErrDamaged = store.ErrDamaged

// Node is one node of the cluster. Its methods are safe for concurrent use.
//
// Its queues are bounded. Commands are refused while the proposal queue is full, and a watch that
// falls behind reads from the mailbox instead of its queue.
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
	entries      raft.LogStore         // the Raft log
	leaderCh     chan bool             // Raft's NotifyCh, which signals that this node gained or lost leadership
	observations chan raft.Observation // Raft's reports of a new leader or a new role

	voteRefusals chan struct{} // signaled when this node has refused a candidate its vote

	proposer      *proposer
	noticesOut    *noticeSender
	noticesIn     *noticeReceiver
	hub           *watch.Hub
	push          *push.Sender
	lists         *fair.CPULimiter                           // limits the processor time for listing users and rooms
	overviews     *fair.CPULimiter                           // limits the processor time for listing conversations and members
	sharedQueries fair.Batches[parley.Query, *parley.Result] // the overviews that several members are waiting for
	sharedCost    atomic.Int64                               // how long the latest of them took, in nanoseconds
	leaderReads   *readRounds                                // finds read indexes while this node is the leader
	followerReads *readRounds                                // asks the leader for read indexes while this node is a follower

	leader        atomic.Pointer[leadership]
	clientView    atomic.Pointer[leadership] // what the gateways are told; see Leadership
	leaderMu      sync.Mutex                 // serializes the updates of leader and clientView
	lastLeader    string                     // the name of the latest known leader, also while there is none; guarded by leaderMu
	activity      activity
	snapshotAlarm snapshotAlarm
	voteGuard     voteGuard
	oldCopies     oldCopies
	contact       contact
	compactor     compactor
	startedAfter  time.Time // the cluster's time had reached this before the node started

	failedTransfers failedTransfers
	nodes           trustedNodes
	bootErr         atomic.Pointer[error] // why the last attempt to form or join a cluster failed, or nil

	flushes    flushStats // the latency of log flushes
	roundTrips roundTrips
	backoff    electionBackoff
	health     *health.Monitor

	relay atomic.Pointer[string] // the name of the peer that relays the commands of webhooks, or nil

	space    atomic.Pointer[diskUsage] // the latest measurement of the disk, or nil
	diskFull atomic.Bool               // the free space is below the reserve

	draining  atomic.Bool        // PrepareStop has been called
	stopping  atomic.Bool        // the node is shutting down or has failed, and refuses requests
	quit      chan struct{}      // closed when the background goroutines must exit
	lifetime  context.Context    // the context of the background goroutines
	cancel    context.CancelFunc // cancels lifetime
	runningMu sync.Mutex
	running   sync.WaitGroup // the background goroutines; none is added once quit is closed

	shutdown sync.Once
	doneOnce sync.Once
	done     chan struct{}
	err      atomic.Pointer[error] // why the node failed
}

var _ parley.Subscriber = (*Node)(nil)

// Open verifies the data in cfg.Dir and starts the node. ctx applies only to the startup. A node
// without data bootstraps or joins a cluster in the background.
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
		cfg:          cfg,
		log:          cfg.Logger,
		started:      time.Now(),
		metrics:      newMetrics(cfg.Metrics),
		leaderCh:     make(chan bool, 64),
		observations: make(chan raft.Observation, 1),
		voteRefusals: make(chan struct{}, 1),
		quit:         make(chan struct{}),
		done:         make(chan struct{}),
	}
	n.hub = watch.NewHub(maxWatches)
	n.activity.started, n.activity.minuteStart = n.started, n.started
	n.lists = fair.NewCPULimiter(runtime.GOMAXPROCS(0)/2, maxWaitingLists)
	// Overviews are not throttled when many wait: after a failover, thousands of clients each need one.
	n.overviews = fair.NewCPULimiter(runtime.GOMAXPROCS(0)/2, math.MaxInt)
	n.leader.Store(newLeadership(parley.Leader{}, "", n.started))
	n.clientView.Store(newLeadership(parley.Leader{}, "", n.started))
	n.flushes.memory = n.flushMemory()
	n.health = health.NewMonitor(cfg.Name, n.slowProbe())
	return n
}

// open opens the storage, and starts Raft and the background goroutines. A new data directory gets
// its identity file last, so after a crash it is either complete or still counts as new.
func (n *Node) open(ctx context.Context) (err error) {
	if n.dir, err = store.OpenDir(n.cfg.Dir, n.cfg.Name); err != nil {
		return err
	}
	n.server = raft.ServerID(n.dir.Server)
	n.cfg.Network.SetKey(n.dir.Key)
	n.link, err = link.New(link.Config{
		Inner:          n.cfg.Network.Transport(),
		Server:         n.server,
		HeartbeatEvery: n.cfg.HeartbeatTimeout / 3,
		Distance:       n.roundTrips.distance,
		LeaseExtension: n.leaseExtension,
		MaxEntries:     maxAppendEntries,
		ReadEntry:      func(index uint64, e *raft.Log) error { return n.entries.GetLog(index, e) },
		OnInstall:      n.onInstall,
		OnRefusal:      func() { pause.Notify(n.voteRefusals) },
		Clock:          n.cfg.Clock,
		MayVote:        n.voteGuard.check,
		Membership:     membership{n},
		OnOldCopy:      n.onOldCopy,
		MaxVersion:     fsm.Version,
		OnNewer:        func(version uint64) { n.fatal(fsm.TooOld(version)) },
		Logger:         n.log,
	})
	if err != nil {
		return err
	}
	n.store, err = n.dir.OpenStore(store.Config{
		Timeout: diskTimeout, Fatal: n.fatal, StageBytes: n.cfg.LogStageBytes, OnFlush: n.timeFlush,
	})
	if err != nil {
		return err
	}
	statePath, err := n.dir.StatePath()
	if err != nil {
		return err
	}
	n.fsm, err = fsm.Open(fsm.Config{
		Dir: statePath, Now: n.Now, OnEvents: n.publish, Logger: n.log, Fatal: n.fatal,
		CheckpointBytes: n.cfg.CheckpointBytes, CheckpointEvery: n.cfg.CheckpointEvery,
	})
	if err != nil {
		return err
	}
	n.link.SetApplied(n.fsm.Applied)
	n.link.SetVersion(n.fsm.Version)
	n.link.SetDurable(n.store.Durable)
	if err := n.reconcileLog(); err != nil {
		return err
	}
	// Raft applies nothing until a leader says what is committed. A node that stays alone would be left at
	// its checkpoint, and accept a token whose revocation it had already applied.
	if err := applyLog(n.fsm, n.store.Log(), n.store.Committed().Index); err != nil {
		return err
	}
	if err := n.loadNodes(); err != nil {
		return err
	}
	if err := n.loadContact(); err != nil {
		return err
	}
	n.startedAfter = n.upToDate()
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
	n.start()
	return nil
}

// reconcileLog checks at startup that the log continues the checkpoint, and compacts it.
func (n *Node) reconcileLog() error {
	snapshots, err := n.fsm.Snapshots().List()
	if err != nil {
		return err
	}
	if len(snapshots) == 0 {
		if err := n.store.Reconcile(0, 0); err != nil {
			return err
		}
		return n.store.ResetUnusedTerm()
	}
	if err := n.store.Reconcile(snapshots[0].Index, snapshots[0].Term); err != nil {
		return err
	}
	return n.trimLog(n.cfg.TrailingLogs)
}

func (n *Node) startRaft() (err error) {
	n.entries = n.store.Log()
	n.store.Attach()
	stable := n.store.Stable()
	if n.cfg.WrapStableStore != nil {
		stable = n.cfg.WrapStableStore(stable)
	}
	started := make(chan struct{})
	go func() { // in its own goroutine, because a storage error terminates the goroutine that hits it
		defer close(started)
		n.raft, err = raft.NewRaft(n.raftConfig(), durable{n.fsm, n.store, n.storeAppliedNodes},
			n.entries, stable, n.fsm.Snapshots(), n.link)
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
func (n *Node) start() {
	ctx, cancel := context.WithCancel(context.Background())
	n.lifetime, n.cancel = ctx, cancel
	n.leaderReads = &readRounds{
		n:        n,
		find:     func() (uint64, error) { return n.leaderReadIndex(ctx, nil) },
		distance: n.roundTrips.toMajority,
	}
	n.followerReads = &readRounds{
		n:        n,
		find:     func() (uint64, error) { return n.askReadIndex(ctx) },
		distance: func() time.Duration { return n.roundTrips.distance(n.leader.Load().ID) },
	}
	n.proposer = newProposer(n)
	n.noticesOut = newNoticeSender(n)
	n.noticesIn = newNoticeReceiver(n)
	n.push = n.newPushSender()
	n.metrics.registerNode(n)
	n.refreshLeader()
	n.background(n.proposer.propose)
	n.background(n.proposer.deliverResults)
	n.background(func() { n.noticesOut.run(ctx) })
	n.background(func() { n.noticesIn.run(ctx) })
	n.background(func() { n.trackLeader(ctx) })
	n.background(func() { n.runDuties(ctx) })
	n.background(func() { n.sendNotifications(ctx) })
	n.background(func() { n.push.ProbeDetours(ctx) })
	n.background(func() { n.push.WarnWhileCutOff(ctx, n.cfg.Name, n.pushContact) })
	n.background(func() { n.watchLeader(ctx) })
	n.background(func() { n.housekeeping(ctx) })
	n.background(func() { n.runProbes(ctx) })
	n.background(func() { n.reconcileFiles(ctx) })
	n.background(func() { n.trackRelay(ctx) })
	n.background(func() { n.askPeers(ctx) })
	if n.needsBoot() {
		n.background(func() { n.boot(ctx) })
	}
}

// publish passes the events of an applied batch on to the watches and the message statistics.
func (n *Node) publish(events []fsm.Event) {
	n.activity.countMessages(events)
	n.hub.Publish(events)
}

// background runs f in a goroutine that Shutdown waits for. If the node is stopping, it returns
// false and does not run f.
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

// stopped reports whether the background goroutines must exit.
func (n *Node) stopped() bool {
	select {
	case <-n.quit:
		return true
	default:
		return false
	}
}

// replicates reports whether this node should still send entries of the given term to a server:
// it is the leader of that term, and the server is in the cluster.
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

// follows reports whether this node follows the given leader in the given term. If so, it has not
// voted in a later term, because Raft advances its term before it votes.
func (n *Node) follows(term uint64, leader raft.ServerID) bool {
	_, now := n.raft.LeaderWithID()
	return now == leader && n.raft.State() == raft.Follower && n.raft.CurrentTerm() == term
}

// servers returns a copy of Raft's latest configuration.
func (n *Node) servers() []raft.Server {
	return slices.Clone(n.raft.GetConfiguration().Configuration().Servers)
}

// voters returns the servers that have a vote in Raft's latest configuration.
func (n *Node) voters() []raft.Server {
	return slices.DeleteFunc(n.servers(), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// InCluster reports whether this node knows a cluster's configuration. A new node does not, until
// it has formed or joined one.
func (n *Node) InCluster() bool { return len(n.servers()) > 0 }

// fatal records why the node cannot continue, and makes it refuse all requests (fail-stop). It
// closes no files, because the disk may hang. The process must then exit.
func (n *Node) fatal(err error) {
	n.doneOnce.Do(func() {
		err = n.withAdvice(err)
		if _, ok := errors.AsType[*adviceError](err); !ok {
			err = &adviceError{err, fmt.Sprintf(
				"check the disk that holds %s, its health and its free space, then start the node again", n.cfg.Dir)}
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

// withAdvice adds advice for the operator to an error whose cause it knows.
func (n *Node) withAdvice(err error) error {
	var advised *adviceError
	switch {
	case errors.As(err, &advised):
		return err
	case errors.Is(err, fsm.ErrVersion):
		return &adviceError{err,
			"install the binary that the other nodes run, which 'parley status' shows, and start the node again"}
	case errors.Is(err, ErrDamaged), errors.Is(err, fsm.ErrEntry):
		return &adviceError{err, fmt.Sprintf("check this host's disk and memory; then move %s away, and %s, "+
			"while the other nodes run", n.cfg.Dir, n.cfg.rejoinAdvice())}
	}
	return err
}

// rejoinAdvice says how this node can join again once its data directory is empty.
func (c Config) rejoinAdvice() string {
	if c.JoinSecret != "" {
		return "start this node with --join"
	}
	return fmt.Sprintf("let this machine join again: on a member, run 'parley member remove %s' "+
		"if it is still listed, and 'parley member add %[1]s'; then run the printed 'parley join' here", c.Name)
}

// adviceError is an error together with what the operator should do about it.
type adviceError struct {
	err    error
	advice string
}

func (a *adviceError) Error() string { return a.err.Error() + "; what to do: " + a.advice }
func (a *adviceError) Unwrap() error { return a.err }

// Done returns a channel that is closed when the node has stopped, after Shutdown or a failure.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns why the node failed, with advice for the operator. The process must then exit at
// once, with a non-zero status and without calling Shutdown. Err returns nil while the node runs,
// and after a Shutdown.
func (n *Node) Err() error {
	if err := n.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Digest returns a checksum of the whole state, and the index of the last log entry applied to it.
// All nodes have the same checksum at the same index.
func (n *Node) Digest() (index uint64, sum string, err error) { return n.fsm.Digest() }
