package push

import (
	"cmp"
	"context"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/stopwatch"
)

// These limits apply to each push service separately, so that a slow service delays no other.
const (
	// A burst of notifications is spread over this many steps, so that encrypting and sending them
	// takes little processor time from chat messages.
	spreadOver = 8

	// The bounds of the number of attempts that may start in one step.
	minPerStep = 100
	maxPerStep = 400

	// maxInFlight limits concurrent attempts. Retries may use only half of it, so that they cannot
	// starve first attempts.
	maxInFlight = 500
)

// maxBackoff caps the exponential backoff between two attempts of a delivery.
const maxBackoff = 30 * time.Second

// outcome is how an attempt ended. It is also a label of parley_push_notifications_total.
type outcome string

const (
	sent     outcome = "sent"   // the push service accepted the notification
	failed   outcome = "failed" // the attempt failed, and will be retried
	gone     outcome = "gone"   // the push service no longer knows the device
	lost     outcome = "lost"   // dropped, because retries ran out or a quota was exceeded
	obsolete outcome = ""       // not sent, for example because the message was read meanwhile
)

// attempt is one try to deliver a notification to a device.
type attempt struct {
	key
	id          notificationID
	record      *record            // the attempt's goroutine may read only its stored fields, which are constant
	item        fsm.Item           // the device, as stored in the user's profile
	service     string             // the entry of parley.PushHosts that matches the device's host
	userCreated parley.Incarnation // orders users by the age of their accounts
	rank        int                // how many due attempts of the same user come before this one
	precedence  precedence         // zero unless the requests to its service are scarce
	// turn orders the attempts for a service whose requests are scarce. It is 0 for a first
	// notification. For a reminder, it is the time of the device's last one, so that all get their turn.
	turn      int64
	withdraws []int // the reminders that it withdraws, if its record is a receipt
	failing   bool  // the device was known to fail when the attempt was last due
	resting   bool  // the device was resting then

	// Only an attempt for alerts has these.
	creator string // of their webhook
	button  string // see buttonOf

	// The attempt's goroutine sets these.
	outcome outcome
	answer  answer
}

// deviceKey identifies a device of a user.
type deviceKey struct{ user, device string }

func (a *attempt) deviceKey() deviceKey { return deviceKey{a.user, a.device} }

// lastTurn is the turn of a withdrawal.
const lastTurn = math.MaxInt64

// isFirstUrgent reports whether the attempt is for an urgent message or an alert that the device has not got yet.
func (a *attempt) isFirstUrgent() bool { return a.id.reminder > 0 && a.turn == 0 }

// yieldsToPages reports whether the attempt goes after all that page, even their retries. A failing device gets one
// request at a time, so each ordinary notification or withdrawal could otherwise hold up a page until it times out.
func (a *attempt) yieldsToPages() bool { return a.failing && a.id.reminder == 0 }

// hasExpired reports whether the attempt's delivery has been tried for long enough. That of a stream never has,
// because the next reminder could be minutes away.
func (a *attempt) hasExpired() bool {
	isStream := a.alerts && !a.receipt
	return !isStream && a.record.age.Elapsed() >= retryFor
}

// backoff returns how long to wait after the attempt has failed. After a 429 the whole service pauses,
// so a new urgent message does not wait longer, or reminders would take its place.
func (a *attempt) backoff() time.Duration {
	if a.answer.Status == http.StatusTooManyRequests && a.isFirstUrgent() && a.record.age.Elapsed() < exhaustedAfter {
		return 0
	}
	return pause.Backoff(a.record.failures, stepInterval, maxBackoff)
}

// notificationID identifies a notification on a device, regardless of the user. It deduplicates
// notifications for a device that several users have added.
type notificationID struct {
	device    parley.Device // with an empty label, since each user chooses their own
	message   parley.MessageID
	reminder  int
	summary   string // for alerts, which need not be the same for two users
	withdrawn int    // for a withdrawal, the newest reminder that it withdraws; reminder is then 0
}

// startDeliveries starts the attempts that are due, within the rate and concurrency limits of each
// push service.
func (t *term) startDeliveries(ctx context.Context) {
	maps.DeleteFunc(t.sentAt, func(_ notificationID, at time.Time) bool {
		return t.now.Sub(at) > 2*notifyInterval
	})
	due := t.dueAttempts()
	started := make(map[string]int) // in this step, by push service
	if t.early {
		due = slices.DeleteFunc(due, func(a *attempt) bool { return a.id.reminder == 0 })
		started = t.startedEarly
	} else {
		t.setPace(due)
		t.forgetRests()
		clear(t.startedEarly)
	}
	for _, a := range due {
		_, alreadySent := t.sentAt[a.id]
		switch {
		case alreadySent && a.receipt:
			a.outcome = sent
			t.finishWithdrawal(a)
		case alreadySent:
			if a.alerts {
				a.outcome = sent
				t.finishStream(a)
			}
			t.noteReached(a)
			t.remove(a.key)
		case t.sending[a.id]:
			// Another user shares the device. Wait for the outcome of that attempt.
		case started[a.service] >= t.maxStarts(a.service), t.inFlight[a.service] >= maxInFlight:
			// The service is at its limit. Try again in the next step.
		case a.record.failures > 0 && t.inFlight[a.service] >= maxInFlight/2:
			// The remaining slots are reserved for first attempts.
		case a.resting && !t.mayInterruptRest(a):
			t.noteTried(a)
			t.dropIfStale(a)
		case !t.throttles.of(a.service).allows(t.now, t.inFlight[a.service], a.isFirstUrgent()):
			t.dropIfStale(a)
		case t.probing[a.deviceKey()]:
			// A failing device gets one request at a time, or the end of a rest would be a burst of failed logins.
			t.dropIfStale(a)
		default:
			t.start(ctx, a, t.delayOf(a.service, started[a.service]))
			started[a.service]++
		}
	}
}

// dropIfStale drops a delivery that cannot start, if it has waited too long or is no longer wanted.
func (t *term) dropIfStale(a *attempt) {
	if a.record.Reminder > 0 && !t.isPaging(a.key) {
		t.remove(a.key)
		return
	}
	if !a.hasExpired() {
		return
	}
	t.remove(a.key)
	if !a.receipt {
		t.count(lost)
		t.warn("cannot deliver a notification, giving up", "user", a.user, "service", a.service, "after", retryFor)
	}
}

// maxStarts returns how many attempts a push service may start in this step. All early steps between two
// regular ones count as one.
func (t *term) maxStarts(service string) int {
	if t.early {
		return minPerStep
	}
	return t.pace[service]
}

// delayOf returns how long the nth attempt of this step at a push service waits. A regular step spreads its
// attempts evenly until the next one.
func (t *term) delayOf(service string, n int) time.Duration {
	if t.early {
		return 0
	}
	return time.Duration(n) * stepInterval / time.Duration(t.pace[service])
}

// setPace chooses how many attempts each push service may start in this step. The rate does not
// drop while the service has a backlog, so a burst drains at a steady speed.
func (t *term) setPace(due []*attempt) {
	pace := make(map[string]int)
	for _, a := range due {
		pace[a.service]++
	}
	for service, waiting := range pace {
		pace[service] = min(max(minPerStep, t.pace[service], waiting/spreadOver+1), maxPerStep)
	}
	t.pace = pace
}

// dueAttempts returns the attempts that can start now, in a fair order: first attempts before
// retries, and round-robin over users, the oldest account first. So attackers who create many
// users delay only each other. Where requests are scarce, an attempt's precedence comes before that.
func (t *term) dueAttempts() (due []*attempt) {
	for k, n := range t.records {
		if !k.isDelivery() && n.Outcome == "" || n.started || t.now.Before(n.retryAt) {
			continue
		}
		if n.next == nil {
			n.next = t.prepare(k, n)
		}
		if n.next == nil {
			t.remove(k)
			continue
		}
		d, _ := t.State.Device(k.user, k.device)
		n.next.failing = !d.FailingSince.IsZero()
		n.next.resting = t.isResting(d)
		due = append(due, n.next)
	}
	slices.SortFunc(due, func(a, b *attempt) int {
		if a.userCreated != b.userCreated { // the usual case, which cmp.Or would not cut short
			return cmp.Compare(a.userCreated, b.userCreated)
		}
		return cmp.Or(
			cmp.Compare(a.record.failures, b.record.failures),
			cmp.Compare(a.turn, b.turn),
			t.urgencyOf(a).compare(t.urgencyOf(b)),
			cmp.Compare(b.id.reminder, a.id.reminder),
			cmp.Compare(a.message, b.message),
		)
	})
	scarce := t.throttles.scarce(t.now)
	for i, a := range due {
		a.rank = 0
		if i > 0 && due[i-1].userCreated == a.userCreated {
			a.rank = due[i-1].rank + 1
		}
		a.precedence = precedence{}
		if scarce[a.service] {
			a.precedence = t.precedenceOf(a)
		}
	}
	slices.SortStableFunc(due, func(a, b *attempt) int {
		return cmp.Or(
			falseFirst(a.yieldsToPages(), b.yieldsToPages()),
			a.precedence.compare(b.precedence),
			falseFirst(a.record.isRetry(), b.record.isRetry()),
			a.rank-b.rank,
		)
	})
	return due
}

// precedence orders the attempts for a service whose requests are scarce: first notifications of urgent
// messages, ordinary notifications, reminders, withdrawals, and last those for failing devices.
type precedence struct {
	failing   bool
	turn      int64
	urgency   urgency
	lastProbe time.Time // of its user; see throttle.probes
}

func (t *term) precedenceOf(a *attempt) precedence {
	return precedence{a.failing, a.turn, t.urgencyOf(a), t.throttles.of(a.service).lastProbe(t.now, a.user)}
}

func (p precedence) compare(q precedence) int {
	return cmp.Or(
		falseFirst(p.failing, q.failing),
		cmp.Compare(p.turn, q.turn),
		p.urgency.compare(q.urgency),
		p.lastProbe.Compare(q.lastProbe),
	)
}

// urgency puts people's urgent messages first, then alerts, for which the creators of webhooks take turns, and then
// ordinary messages.
type urgency struct {
	ordinary, alerts bool
	lastServed       time.Time
}

func (t *term) urgencyOf(a *attempt) urgency {
	return urgency{a.id.reminder == 0, a.alerts, t.served[a.creator]}
}

func (u urgency) compare(v urgency) int {
	return cmp.Or(falseFirst(u.ordinary, v.ordinary), falseFirst(u.alerts, v.alerts), u.lastServed.Compare(v.lastServed))
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// prepare returns the next attempt of a delivery. It returns nil if the user no longer subscribes
// with that device, or if the policy no longer allows the device's push service.
func (t *term) prepare(k key, n *record) *attempt {
	if k.receipt {
		return t.prepareWithdrawal(k, n)
	}
	if k.alerts {
		return t.prepareStream(k, n)
	}
	sub, _ := t.subscriber(k, n)
	return t.prepareFor(&sub, k, n)
}

func (t *term) prepareFor(sub *fsm.Subscriber, k key, n *record) *attempt {
	i := slices.IndexFunc(sub.Devices, func(d fsm.Item) bool { return d.Key == k.device })
	if i < 0 {
		return nil
	}
	a := t.newAttempt(k, n, sub.Devices[i], sub.Incarnation)
	if receipt := t.records[k.receiptKey()]; a != nil && receipt != nil {
		a.turn = receipt.Time
	}
	return a
}

// newAttempt returns an attempt for a device, or nil if the policy does not allow its push service.
func (t *term) newAttempt(k key, n *record, device fsm.Item, userCreated parley.Incarnation) *attempt {
	d, _ := parley.ParseDevice(device.Value)
	service := t.serviceOf(d)
	if service == "" {
		return nil
	}
	d.Label = ""
	return &attempt{
		key:         k,
		id:          notificationID{device: d, message: k.message, reminder: n.Reminder},
		record:      n,
		item:        device,
		service:     service,
		userCreated: userCreated,
	}
}

// start runs an attempt in its own goroutine, after a delay.
func (t *term) start(ctx context.Context, a *attempt, delay time.Duration) {
	a.record.started = true
	a.record.next = nil
	t.sending[a.id] = true
	t.inFlight[a.service]++
	throttle := t.throttles.of(a.service)
	throttle.charge(t.now, a.user)
	if a.failing {
		t.probing[a.deviceKey()] = true
	}
	if a.resting {
		t.riskedLogin[a.user] = stopwatch.Start()
	}
	t.running.Go(func() {
		a.outcome = failed
		if pause.For(ctx, delay) {
			a.outcome = t.deliver(ctx, a)
		}
		if !a.answer.tookToken() {
			throttle.refund()
		}
		if a.answer.FromNtfy && throttle.startCheck(time.Now()) {
			t.running.Go(func() {
				// The limit is for each address, so the node that sends the notifications must ask.
				check, err := t.performAt(ctx, a.answer.node, t.newJob(jobExempt, a.user, a.item))
				throttle.setExempt(time.Now(), err == nil && check.Exempt)
			})
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.results = append(t.results, a)
		if a.id.reminder > 0 {
			pause.Notify(t.answered)
		}
	})
}

// collectResults handles the attempts that have finished since the last step. It schedules a retry
// for those that failed and removes the other deliveries. It returns the changes to the
// states of devices.
func (t *term) collectResults() (devices []fsm.DeviceReport) {
	t.mu.Lock()
	results := t.results
	t.results = nil
	t.mu.Unlock()
	for _, a := range results {
		t.inFlight[a.service]--
		delete(t.sending, a.id)
		if a.failing {
			delete(t.probing, a.deviceKey())
		}
		t.updateRest(a)
		t.noteTried(a)
		n := a.record
		if !a.receipt && a.answer.isVerdict(n.age.Elapsed()) {
			devices = append(devices, t.reportDevice(a.user, a.item, a.answer)...)
		}
		switch {
		case a.outcome == sent:
			t.sentAt[a.id] = t.now
			if n.Reminder > 0 {
				t.addReceipt(a)
			}
			t.noteReached(a)
		case a.outcome == failed && a.hasExpired():
			a.outcome = lost
			t.warn("cannot deliver a notification, giving up", "user", a.user, "service", a.service, "after", retryFor)
		}
		if a.outcome != obsolete && !a.receipt {
			t.count(a.outcome)
		}
		if a.alerts && !a.receipt {
			t.finishStream(a)
		}
		if a.outcome == failed {
			n.failures++
			n.throttled = a.answer.Status == http.StatusTooManyRequests
			n.started = false
			n.retryAt = t.now.Add(a.backoff())
		} else if a.receipt {
			t.finishWithdrawal(a)
		} else if t.records[a.key] == n { // otherwise the next reminder has replaced the delivery
			t.remove(a.key)
		}
	}
	return devices
}
