// Package chaos keeps a cluster busy while its nodes fail one after the other. Then it
// checks whether any message was lost, duplicated, reordered or made up.
//
// Senders and readers use the client library, like any other client. The caller says how to
// connect ([Config].Dial) and how to make a node fail ([Target]).
package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/parley-chat/parley/cmd/parley/bench/load"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
)

// Target makes nodes fail. Its methods are not called concurrently.
type Target interface {
	// Fail makes a node fail. When it returns, the node no longer works.
	Fail(ctx context.Context, node string, fault Fault) error
	// Repair makes a failed node work again. It need not wait until the node does.
	Repair(ctx context.Context, node string, fault Fault) error
}

// Config configures a run.
type Config struct {
	Dial   func() (load.Client, error) // makes the client of each sender and reader
	Target Target
	// SlowTarget says that the node keeps working during a part of Target.Fail, which changes how
	// the gap is measured. See [Failure].Gap.
	SlowTarget bool

	Steady      bool          // no failures; then an election is an error
	Faults      []Fault       // injected in rotation. Default: Kill
	OnlyLeaders bool          // only leaders fail. Otherwise another node fails one time in four
	Kills       int           // the load ends after this many failures. Default: no limit
	Duration    time.Duration // of the load. Default 1 min
	KillEvery   time.Duration // from one failure to the next. Default 5 s
	Down        time.Duration // from a failure to the repair. Default 1 s
	Frozen      time.Duration // like Down, for Freeze. Default 3 s
	Senders     int           // number of senders, and of mailboxes. Default 8
	Rooms       int           // number of rooms; the owners of all mailboxes are their members
	Rate        float64       // messages per second of all senders together. Default: as fast as possible
	Timeout     time.Duration // for the cluster to recover, and to deliver all mail at the end. Default 1 min

	// Events is called with what happens, by one goroutine. If it is slow, events are
	// dropped. It may be nil.
	Events func(Event)
}

// Event is something that happened during a run.
type Event struct {
	At      time.Duration // since the run began
	Kind    EventKind
	Failure Failure       // EventFailure, EventGap, EventRepair
	Detail  string        // EventProblem
	Verdict check.Verdict // EventProgress
}

// EventKind is the kind of an event.
type EventKind int

// The kinds of events.
const (
	EventProgress EventKind = iota // a second has passed
	EventFailure                   // a node has failed
	EventGap                       // the first message after a failure was acknowledged
	EventRepair                    // the node was repaired
	EventDrain                     // the load has ended, and readers read the rest of the mail
	EventProblem                   // a sender or reader got an unexpected answer
)

// Report has the results of a run.
type Report struct {
	check.Verdict
	Failures  []Failure
	Elections int      // by how much the term has grown
	Problems  []string // the first violations

	Rooms         int // number of rooms
	RoomDelivered int // messages that members have seen in rooms
}

// window is the maximum of pending messages of a sender.
const window = 256

// run is the state of one run.
type run struct {
	cfg    Config
	log    *check.Log
	gaps   gaps
	users  *load.Users
	rooms  []string
	events chan Event
	began  time.Time
	terms  [2]uint64 // the first term and the highest one; 0: not known
}

// Run runs the load and the failures, and waits until all mail has been read. When ctx
// ends, the load ends early, and the rest takes ten seconds at most. An error means that
// there is no verdict: the run could not begin, or the cluster did not recover.
func Run(ctx context.Context, cfg Config) (Report, error) {
	cfg.Duration = cmp.Or(cfg.Duration, time.Minute)
	cfg.KillEvery = cmp.Or(cfg.KillEvery, 5*time.Second)
	cfg.Down = cmp.Or(cfg.Down, time.Second)
	cfg.Frozen = cmp.Or(cfg.Frozen, 3*time.Second)
	cfg.Senders = cmp.Or(cfg.Senders, 8)
	cfg.Timeout = cmp.Or(cfg.Timeout, time.Minute)
	if len(cfg.Faults) == 0 {
		cfg.Faults = []Fault{Kill}
	}
	admin, err := cfg.Dial()
	if err != nil {
		return Report{}, err
	}
	defer admin.Close()
	r := &run{
		cfg:    cfg,
		log:    check.NewLog(),
		users:  load.NewUsers(admin, "chaos", cfg.Senders),
		events: make(chan Event, 256),
		began:  time.Now(),
	}
	defer r.report()()

	creating, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	if err := r.users.Create(creating); err != nil {
		return Report{}, err
	}
	if err := r.createRooms(creating); err != nil {
		return Report{}, err
	}
	err = r.load(ctx)
	deleting, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	r.deleteRooms(deleting)
	_ = r.users.Delete(deleting)
	report := Report{
		Verdict:   r.log.Verdict(),
		Failures:  r.gaps.all(),
		Elections: r.elections(),
		Problems:  r.log.Problems(),
		Rooms:     len(r.rooms),
	}
	delivered, unseen := r.log.Rooms()
	report.RoomDelivered = delivered
	report.Lost += unseen
	if err == nil && report.Acknowledged == 0 {
		err = errors.New("no message was acknowledged, so this run proves nothing")
	}
	return report, err
}

// load runs senders, readers and failures.
func (r *run) load(ctx context.Context) error {
	end, cancel := context.WithCancel(context.WithoutCancel(ctx)) // stops all senders and readers
	var readers, senders sync.WaitGroup
	defer readers.Wait()
	defer senders.Wait()
	defer cancel()
	for _, mailbox := range r.users.Names {
		c, err := r.cfg.Dial()
		if err != nil {
			return err
		}
		show := r.view(mailbox)
		readers.Go(func() {
			defer c.Close()
			load.Read(end, c.Receive, mailbox, show, func(err error) { r.problem(fmt.Errorf("read %s: %w", mailbox, err)) })
		})
	}
	stop, stopSending := context.WithCancel(ctx)
	defer stopSending()
	for i := range r.cfg.Senders {
		c, err := r.cfg.Dial()
		if err != nil {
			return err
		}
		senders.Go(func() { r.send(stop, end, c, i) })
	}
	var err error
	if r.cfg.Steady {
		err = r.steady(ctx)
	} else {
		err = r.failures(ctx)
	}
	stopSending()

	r.event(Event{Kind: EventDrain})
	timeout := r.cfg.Timeout
	if ctx.Err() != nil {
		timeout = min(timeout, 10*time.Second)
	}
	drain, cancelDrain := context.WithTimeoutCause(end, timeout, fmt.Errorf("mail was not read within %v", timeout))
	defer cancelDrain()
	context.AfterFunc(drain, cancel) // also ends senders that wait for answers
	senders.Wait()
	return errors.Join(err, r.drain(drain), r.drainRooms(drain))
}

// report calls Config.Events until the returned function is called.
func (r *run) report() (stop func()) {
	if r.cfg.Events == nil {
		return func() {}
	}
	stopped := make(chan struct{})
	var done sync.WaitGroup
	done.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case e := <-r.events:
				r.cfg.Events(e)
			case <-tick.C:
				r.cfg.Events(Event{At: time.Since(r.began), Kind: EventProgress, Verdict: r.log.Verdict()})
			case <-stopped:
				for len(r.events) > 0 {
					r.cfg.Events(<-r.events)
				}
				return
			}
		}
	})
	return func() {
		close(stopped)
		done.Wait()
	}
}

func (r *run) event(e Event) {
	e.At = time.Since(r.began)
	select {
	case r.events <- e:
	default:
	}
}

func (r *run) problem(err error) { r.event(Event{Kind: EventProblem, Detail: err.Error()}) }
