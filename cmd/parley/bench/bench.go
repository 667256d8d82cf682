// Package bench measures the throughput and latency of a cluster, as seen through the client
// library. Sessions, deduplication and acknowledgements are on.
//
// # What is measured
//
// A run begins with a warm-up. The measured part follows. The rate counts the commands
// that were completed in the measured part. The latencies are those of the commands
// that were begun in it, even if they were completed later.
//
// At a fixed rate, each command has a time at which it is due. Its latency counts from
// that time, even if it was begun later because the cluster was slow with the previous
// ones. Otherwise a cluster that stalls would look fast ("coordinated omission").
// [Report.Behind] counts the commands that were due and not begun before the end.
// The latencies contain the time for which these were late.
package bench

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench/load"
)

// Client is the connection that each sender and reader has to the cluster.
type Client = load.Client

// Dial makes a client. The client calls connected with true when it gets a connection,
// and with false when it loses one. connected does not block; it may be nil.
type Dial func(connected func(bool)) (Client, error)

// Mode says what a run does.
type Mode string

// The modes.
const (
	Send  Mode = "send"  // messages, until they are acknowledged
	E2E   Mode = "e2e"   // messages, until a reader of the mailbox has them
	Room  Mode = "room"  // messages to one room, until all members have them
	Mixed Mode = "mixed" // four messages, then a page of unread messages
	Idle  Mode = "idle"  // connections that do nothing
	List  Mode = "list"  // pages of the list of users
)

// Modes returns all modes.
func Modes() []Mode { return []Mode{Send, E2E, Room, Mixed, Idle, List} }

// HasReaders reports whether the mode connects a reader for each user.
func (m Mode) HasReaders() bool { return m == E2E || m == Room }

// The limits of a [Config].
const (
	MaxWindow   = 4096   // commands of one session for which nodes keep the replies
	MaxSenders  = 60_000 // local ports for connections to one node
	MinE2EBytes = 16     // with readers, each body begins with a tag of this size
)

// Config configures a run.
type Config struct {
	Dial       Dial // makes the client of each sender and reader; allows Window pending commands
	DialReader Dial // makes the clients of the readers. Default: Dial
	// Memory returns how many bytes each node uses. It is called before and after the
	// load. It may be nil.
	Memory func(context.Context) ([]Memory, error)

	Mode     Mode          // default Send
	Senders  int           // clients, each with a connection and a session. Default 16
	Window   int           // pending commands of each sender. Default 16
	Size     int           // bytes of a message. Default 100
	Users    int           // mailboxes, or members of the room. They exist only during the run. Default 64
	Rate     float64       // commands per second of all senders together. Default: as fast as possible
	Warmup   time.Duration // load before the measured part
	Duration time.Duration // measured part. Default 10 s
	Timeout  time.Duration // for answers of the cluster before and after the load. Default 10 s
	Pattern  string        // List: only users whose names match
	Page     int           // List: maximum of names in a page. Default: the maximum of the cluster

	// Progress is called once per second. It must not block for long. It may be nil.
	Progress func(Point)
}

// Memory is what a node uses.
type Memory struct {
	Node  string
	Bytes int64
}

// Point has the results of one second of a run.
type Point struct {
	T        time.Duration // its end, since the measured part began; 0 or less during the warm-up
	Rate     float64       // completed commands per second
	P50, P99 time.Duration // their latencies
}

// Latency has the quantiles of latencies.
type Latency struct{ P50, P90, P99, P999, Max time.Duration }

// Part has the results of one kind of command.
type Part struct {
	Rate    float64
	Latency Latency
}

// Report has the results of a run.
type Report struct {
	Elapsed time.Duration // length of the measured part; less than Duration if the run was interrupted
	Done    int64         // commands completed in it
	Rate    float64       // Done per second
	Latency Latency
	Errors  int64 // commands that were refused or failed, and messages that no reader got
	Behind  int64 // at a fixed rate: commands that were due and not begun
	Lost    int64 // connections lost during the run
	Series  []Point

	Sends, Reads *Part // Mixed: the two kinds of commands

	Opened, Stayed int // Idle: connections made, and those that were never lost

	Before, After []Memory
	Problems      []string // the first error of each kind
}

func (cfg Config) withDefaults() Config {
	cfg.Mode = cmp.Or(cfg.Mode, Send)
	cfg.Senders = cmp.Or(cfg.Senders, 16)
	cfg.Window = cmp.Or(cfg.Window, 16)
	cfg.Size = cmp.Or(cfg.Size, 100)
	cfg.Users = cmp.Or(cfg.Users, 64)
	cfg.Duration = cmp.Or(cfg.Duration, 10*time.Second)
	cfg.Timeout = cmp.Or(cfg.Timeout, 10*time.Second)
	if cfg.DialReader == nil {
		cfg.DialReader = cfg.Dial
	}
	return cfg
}

// run is the state of one run.
type run struct {
	cfg      Config
	body     string
	m        *meter
	users    *load.Users
	boxes    []mailbox
	room     string
	senders  []*sender
	lost     atomic.Int64
	problems problems
	acks     chan parley.Ack

	before, after  []Memory
	opened, stayed int
}

// Run puts the load on the cluster and returns the results. When ctx ends, the load
// ends early. Run deletes its users and closes its sessions in any case. It returns an
// error if the load could not begin, if it was interrupted, or if no command was completed.
func Run(ctx context.Context, cfg Config) (Report, error) {
	cfg = cfg.withDefaults()
	r := &run{cfg: cfg, body: strings.Repeat("x", cfg.Size), acks: make(chan parley.Ack, 1024)}
	r.m = newMeter(cfg.Warmup, cfg.Warmup+cfg.Duration)
	var err error
	if cfg.Mode == Idle {
		err = r.idle(ctx)
	} else {
		err = r.withUsers(ctx)
	}
	report := r.report()
	switch {
	case err != nil:
	case ctx.Err() != nil:
		err = fmt.Errorf("interrupted: %w", ctx.Err())
	case report.Done == 0 && len(report.Problems) > 0:
		err = fmt.Errorf("no command was completed: %s", report.Problems[0])
	case report.Done == 0:
		err = parley.Errorf(parley.CodeNoQuorum, "no command was completed within %v", cfg.Duration)
	}
	return report, err
}

// withUsers creates the users, runs the load, and deletes the users.
func (r *run) withUsers(ctx context.Context) error {
	if err := r.sample(ctx, &r.before); err != nil {
		return err
	}
	admin, err := r.cfg.Dial(nil)
	if err != nil {
		return err
	}
	defer admin.Close()
	r.users = load.NewUsers(admin, "bench", r.cfg.Users)
	r.boxes = make([]mailbox, r.cfg.Users)
	for i, name := range r.users.Names {
		r.boxes[i].name = name
	}
	creating, cancel := context.WithTimeout(ctx, r.setupTimeout())
	defer cancel()
	err = r.users.Create(creating)
	if err == nil && r.cfg.Mode == Room {
		r.room = "#" + r.users.Names[0]
		err = r.users.CreateRoom(creating, r.room)
	}
	if err == nil {
		err = r.load(ctx)
	}
	deleting, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.setupTimeout())
	defer cancel()
	if r.room != "" {
		_, _ = r.users.Session.Do(deleting, parley.DeleteRoom{Name: r.room, By: r.users.Names[0]})
	}
	deleteErr := r.users.Delete(deleting)
	if err == nil {
		err = deleteErr
	} else if deleteErr != nil {
		r.problems.add("clean up", deleteErr)
	}
	return err
}

// setupTimeout is the time limit of a step that runs one command for each user, such as creating them.
func (r *run) setupTimeout() time.Duration {
	return r.cfg.Timeout + time.Duration(r.cfg.Users)*time.Millisecond
}

// sample asks for the memory of the nodes.
func (r *run) sample(ctx context.Context, into *[]Memory) (err error) {
	if r.cfg.Memory == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.cfg.Timeout)
	defer cancel()
	*into, err = r.cfg.Memory(ctx)
	return err
}

// connected counts lost connections.
func (r *run) connected(yes bool) {
	if !yes {
		r.lost.Add(1)
	}
}

func (r *run) report() Report {
	report := r.m.report()
	report.Lost = r.lost.Load()
	report.Opened, report.Stayed = r.opened, r.stayed
	report.Before, report.After = r.before, r.after
	report.Problems = r.problems.list()
	if r.cfg.Mode != Mixed {
		report.Sends, report.Reads = nil, nil
	}
	return report
}
