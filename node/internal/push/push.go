// Package push sends notifications to the phones and browsers of users who have not read their
// messages. The leader decides what to send. If it cannot reach a push service, it asks its peers to
// make the requests (route.go, job.go).
//
// Once a second, it takes a step:
//
//  1. It replicates whom urgent messages have reached, and which of them escalate or end (urgent.go). It does
//     the same for alerts (alerts.go).
//  2. It finds the messages beyond a high-water mark that should notify, and their subscribers (plan.go).
//  3. It replicates the pending deliveries, and then the new high-water mark (pending.go).
//  4. It starts the deliveries that are due (deliver.go, post.go).
//
// Urgent messages and alerts do not wait for that. When one has changed, or a push service has answered for
// one, it takes an early step, which does only what concerns them.
//
// It also tells the devices of a user of changes to the account, such as a new device (announce.go). Only the
// warnings of a node that is cut off need no leader (cutoff.go).
//
// Delivery is at least once. Nothing is sent before its pending delivery is replicated, and that
// stays until the push service has answered. So a new leader loses no notification, and repeats
// only those of the last second. See ADR 99.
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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/stopwatch"
)

const (
	stepInterval = time.Second
	// gracePeriod is how long a user has to read a message before it notifies them.
	gracePeriod = 10 * time.Second
	// notifyInterval is the cooldown between two notifications for the same user and conversation,
	// and also the time between two reminders of an urgent message.
	notifyInterval = time.Minute
	// retryFor is how long a failing delivery is retried before it is dropped, unless it is for alerts.
	retryFor = 10 * time.Minute
)

// Config holds the dependencies of a Sender.
type Config struct {
	State *fsm.FSM
	// Now returns the cluster's time, for timestamps and quiet hours. Delays use package stopwatch.
	Now func() time.Time
	// WebURL is the origin of this node's web client, such as https://chat.example.org. Links and
	// Confirm buttons lead there. Without it, notifications have none.
	WebURL  string
	Logger  *slog.Logger
	Metrics prometheus.Registerer

	// Peers returns the names of the other nodes to which this one is connected.
	Peers func() []string
	// Call sends a request to a peer, where [Sender.HandleCall] answers it.
	Call func(ctx context.Context, peer string, body []byte) ([]byte, error)

	transport http.RoundTripper // replaces the network in tests
}

// Sender sends the cluster's push notifications while its node is the leader, and otherwise
// those that the leader asks it to.
type Sender struct {
	Config
	client    *http.Client
	outcomes  *prometheus.CounterVec
	outages   outages
	detours   detours
	throttles throttles
	tests     testLimiter
	refused   refusedPosts
}

// New returns a Sender. It does nothing before Run.
func New(cfg Config) *Sender {
	s := &Sender{Config: cfg, client: newClient(cfg)}
	s.outages.byService = make(map[string]outage)
	s.detours.byService = make(map[string]detour)
	s.refused.webhooks = make(map[fsm.Webhook]bool)
	s.outages.logLimit.PerMinute = 10
	s.outcomes = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "parley_push_notifications_total",
		Help: "Push notifications by outcome: sent, failed (one attempt), gone (the device is removed), " +
			"lost (retries ran out, or over the quota).",
	}, []string{"outcome"})
	for _, o := range []outcome{sent, failed, gone, lost} {
		s.outcomes.WithLabelValues(string(o))
	}
	cfg.Metrics.MustRegister(s.outcomes)
	return s
}

func (s *Sender) count(o outcome) { s.outcomes.WithLabelValues(string(o)).Inc() }

// term is the state of a Sender during one term of leadership. It belongs to the goroutine that
// calls Run, except for results and announced, to which other goroutines append.
type term struct {
	*Sender
	store func(fsm.NotificationProgress) error
	now   time.Time // the start of the current step, on the monotonic clock
	early bool      // the current step is an early one
	off   bool      // notifications were off at the last look
	// stamp is the cluster's time at the start of the current step, in Unix milliseconds. It grows even while
	// that time stands still, because reminders take turns by it.
	stamp int64
	pending

	pages       map[parley.MessageID]*openPage // the open urgent messages
	rests       map[deviceKey]rest             // the devices whose push service has refused a request
	riskedLogin map[string]stopwatch.Stopwatch // by user: since a page was refused or has interrupted a rest
	arrivals    []arrival                      // the messages that are in their grace period, oldest first
	graceOver   parley.MessageID               // the grace period of all messages up to this one has passed

	tables         map[parley.MessageID]*pagingTable // the webhooks whose alerts page
	served         map[string]time.Time              // by the creator of a webhook: when a notification of its alerts was last sent
	headStarts     map[key]fair.TokenBucket          // by the key of a delivery; see headStartRate
	alertClock     stopwatch.Stopwatch               // its elapsed time is the true reading of the fsm.AlertClock
	alertClockRuns bool
	alertTime      time.Duration // that reading in the current step

	reached      []fsm.Reached  // what push services have accepted of urgent messages, and is not replicated yet
	answered     chan struct{}  // signals an early step, because reached or results has something new
	startedEarly map[string]int // the attempts of early steps since the last regular one, by push service

	running  sync.WaitGroup               // the goroutines of attempts
	inFlight map[string]int               // the number of running attempts, by push service
	pace     map[string]int               // how many attempts may start in one step, by push service
	sending  map[notificationID]bool      // the notifications that have an attempt in flight
	probing  map[deviceKey]bool           // the failing devices that have an attempt in flight
	sentAt   map[notificationID]time.Time // recently delivered notifications, for deduplication

	announcing     map[fsm.AnnouncementID]startedAnnouncement // those that are under way
	announceLimits map[string]fair.TokenBucket                // by user; see announceRate

	mu        sync.Mutex
	results   []*attempt      // finished attempts that the next step collects; guarded by mu
	announced []fsm.Announced // those of announcing that are finished; guarded by mu
}

// Run sends notifications until ctx is done or store fails. The state must have applied all entries
// of previous leaders. store must replicate the progress, and return once the state has applied it.
func (s *Sender) Run(ctx context.Context, store func(fsm.NotificationProgress) error) error {
	t := &term{
		Sender:       s,
		store:        store,
		off:          !s.State.NotificationState().On,
		pending:      loadPending(s.State.PendingDeliveries(), s.Now()),
		pages:        make(map[parley.MessageID]*openPage),
		tables:       make(map[parley.MessageID]*pagingTable),
		served:       make(map[string]time.Time),
		headStarts:   make(map[key]fair.TokenBucket),
		rests:        make(map[deviceKey]rest),
		riskedLogin:  make(map[string]stopwatch.Stopwatch),
		inFlight:     make(map[string]int),
		answered:     make(chan struct{}, 1),
		startedEarly: make(map[string]int),
		sending:      make(map[notificationID]bool),
		probing:      make(map[deviceKey]bool),
		sentAt:       make(map[notificationID]time.Time),

		announcing:     make(map[fsm.AnnouncementID]startedAnnouncement),
		announceLimits: make(map[string]fair.TokenBucket),
	}
	defer s.client.CloseIdleConnections()
	defer t.running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	steps := time.Tick(stepInterval)
	for {
		if err := t.step(ctx); err != nil {
			return err
		}
		if !t.awaitStep(ctx, steps) {
			return ctx.Err()
		}
	}
}

func (t *term) step(ctx context.Context) error {
	t.now = time.Now()
	t.stamp = max(t.Now().UnixMilli(), t.stamp+1)
	devices := t.collectResults()
	if err := t.advanceUrgent(); err != nil {
		return err
	}
	if err := t.saveDevices(devices); err != nil { // first, or an alert would escalate past a device that works again
		return err
	}
	if err := t.advanceAlerts(); err != nil {
		return err
	}
	a := t.State.NotificationState()
	t.off = !a.On
	if a.Key == "" && t.State.Policy().PushHosts != "" {
		return t.createVAPIDKeys()
	}
	if err := t.announce(ctx); err != nil {
		return err
	}
	if !a.On {
		t.pending = newPending() // the state drops the pending deliveries when notifications are turned off
		return nil
	}
	t.queueWithdrawals()
	t.queueReminders(a.Urgent)
	t.queueStreams()
	upTo, err := t.queueOrdinary(a)
	if err != nil {
		return err
	}
	if err := t.save(upTo); err != nil {
		return err
	}
	t.startDeliveries(ctx)
	return nil
}

// queueOrdinary queues the notifications that are not urgent, unless the step is an early one. It returns
// the new high-water mark, or 0 if that has not moved.
func (t *term) queueOrdinary(a fsm.NotificationState) (upTo parley.MessageID, err error) {
	if t.early {
		return 0, nil
	}
	upTo, err = t.queueDue(a)
	return upTo, cmp.Or(err, t.expireCooldowns())
}

// createVAPIDKeys generates and replicates the key pair that identifies the cluster to Web Push
// services (RFC 8292).
func (t *term) createVAPIDKeys() error {
	private, public, err := webpush.GenerateVAPIDKeys()
	if err != nil {
		return err
	}
	return t.store(fsm.NotificationProgress{Key: public + " " + private})
}
