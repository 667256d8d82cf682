// Package push alerts people who are away, on their phones and in their browsers. It runs on the leader.
//
// Each second it takes one step:
//
//  1. It finds the messages after the position "alerted up to" that ring, and for whom (plan.go).
//  2. It stores the new position in the replicated state, with notes of what is still to do (notes.go).
//  3. It starts the deliveries that are due (deliver.go, post.go).
//
// Nothing is sent before its note is stored, and a note stays until the push service has answered. So a new
// leader loses no alert, and repeats only those of the last second. See ADR 99.
package push

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"
	_ "time/tzdata" // for quiet hours: the container image has no time zones

	webpush "github.com/SherClockHolmes/webpush-go"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/fsm"
)

const (
	stepEvery  = time.Second
	timeToRead = 10 * time.Second // a message that is read in this time does not ring
	ringEvery  = time.Minute      // at most, for a user and a conversation; urgent messages ring again after it
	retryFor   = 10 * time.Minute
)

// Config says what a Sender works with.
type Config struct {
	State   *fsm.FSM
	Now     func() time.Time // the cluster's time
	Logger  *slog.Logger
	Metrics prometheus.Registerer

	transport http.RoundTripper // for tests
}

// Sender sends the alerts of a cluster while its node leads.
type Sender struct {
	Config
	client   *http.Client
	outcomes *prometheus.CounterVec
	troubles troubles
}

// New returns a Sender. It does nothing before Run.
func New(cfg Config) *Sender {
	s := &Sender{Config: cfg, client: newClient(cfg.transport)}
	s.troubles.of, s.troubles.lines.PerMinute = make(map[string]trouble), 10
	s.outcomes = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "parley_push_alerts_total",
		Help: "Alerts by outcome: sent, failed (an attempt), gone (the device is removed), lost (given up, or too many).",
	}, []string{"outcome"})
	for _, o := range []outcome{sent, failed, gone, lost} {
		s.outcomes.WithLabelValues(string(o))
	}
	cfg.Metrics.MustRegister(s.outcomes)
	return s
}

func (s *Sender) count(o outcome) { s.outcomes.WithLabelValues(string(o)).Inc() }

// term is what a Sender remembers while its node leads. Only the goroutine of Run uses it. Each attempt
// has a goroutine, which adds to results.
type term struct {
	*Sender
	store func(fsm.NotificationProgress) error
	now   time.Time // of this step
	notes

	running  sync.WaitGroup
	inFlight map[string]int     // attempts, for each service
	pace     map[string]int     // see setPace
	told     map[ring]time.Time // when; zero while the attempt runs
	mu       sync.Mutex
	results  []*attempt
}

// Run sends alerts until ctx ends or store fails. The state must have all that previous leaders have stored.
// store returns when the state has applied the progress.
func (s *Sender) Run(ctx context.Context, store func(fsm.NotificationProgress) error) error {
	t := &term{Sender: s, store: store, notes: readNotes(s.State.PendingDeliveries()), inFlight: make(map[string]int), told: make(map[ring]time.Time)}
	defer s.client.CloseIdleConnections()
	defer t.running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for steps := time.Tick(stepEvery); ; {
		if err := t.step(ctx); err != nil {
			return err
		}
		select {
		case <-steps:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (t *term) step(ctx context.Context) error {
	a := t.State.NotificationState()
	if a.Key == "" && t.State.Policy().PushHosts != "" {
		return t.makeKey()
	}
	t.now = t.Now()
	gone := t.collectResults()
	if !a.On {
		t.notes = readNotes(nil) // the state has deleted them, too
		return nil
	}
	t.planUrgent(a.Urgent)
	upTo, err := t.planNews(a)
	if err = cmp.Or(err, t.endPauses()); err != nil {
		return err
	}
	if err := t.save(upTo, gone); err != nil {
		return err
	}
	t.startDeliveries(ctx, a.Key)
	return nil
}

func (t *term) makeKey() error {
	private, public, err := webpush.GenerateVAPIDKeys()
	if err != nil {
		return err
	}
	return t.store(fsm.NotificationProgress{Key: public + " " + private})
}
