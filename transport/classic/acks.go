package classic

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport"
)

const (
	// Acknowledgements are batched: one is sent every ackEvery, or after ackCount messages.
	ackEvery = 50 * time.Millisecond
	ackCount = 100
	// minPoll and maxPoll bound the exponential backoff between two polls of the TCP state.
	minPoll = time.Millisecond
	maxPoll = 250 * time.Millisecond
)

// acks acknowledges to the cluster the messages that the client has received. The classic protocol has
// no acknowledgements, so a message counts as received when the client's TCP has confirmed (sent an ACK
// for) its last byte. A successful write is not enough.
//
// Behind a proxy, TCP only tells what the proxy has received. There, a message counts as received when
// the client sends a command after an answer that followed the message. [passiveReaders] handles
// clients that never do.
//
// Its goroutine, run, exists only while messages are unconfirmed or unacknowledged.
type acks struct {
	log     *slog.Logger
	metrics *metrics
	probe   probe           // nil if TCP's state is not available; then nothing is acknowledged
	exact   bool            // each byte written is one byte in the TCP stream; false with TLS
	proxied *passiveReaders // nil unless the TCP connection ends at a proxy
	timeout time.Duration   // for one acknowledgement
	stall   time.Duration   // after this time without a confirmation, stalled is called
	stalled func()

	running sync.WaitGroup // waits for run

	mu           sync.Mutex
	active       bool               // run will check again
	stop         context.CancelFunc // ends run; nil before the first run
	sent         []sent             // messages that TCP has not confirmed, oldest first
	atProxy      []due              // messages that only the proxy is known to have, by user and answersBefore
	due          []due              // messages to acknowledge, one value for each user
	lastProgress time.Time          // when TCP last confirmed a message, or sent became non-empty
	acked        time.Time          // when run last acknowledged; used by run only
	wake         chan struct{}      // signals run that there is new work; nil before the first message
}

// sent is a message that TCP has not confirmed.
type sent struct {
	mark
	position uint64 // in the TCP stream; the message is received when TCP confirms it
}

// due is a run of count messages for one user, of which mark is the last.
type due struct {
	mark
	count int
}

// mergeDue merges d into the entry with the same user and answersBefore, or appends it.
func mergeDue(all []due, d due) []due {
	for i := range all {
		if same := &all[i]; same.user == d.user && same.answersBefore == d.answersBefore {
			d.id = max(d.id, same.id)
			d.count += same.count
			*same = d
			return all
		}
	}
	return append(all, d)
}

// written records messages that the outbox has written; offset is the position in its buffer after the
// last written byte. They are acknowledged once TCP has confirmed them, unless ctx ends first.
func (r *acks) written(ctx context.Context, marks []mark, offset int) {
	if r.probe == nil {
		return
	}
	position, err := r.probe.position()
	if err != nil {
		return // the connection has ended, so the messages stay unread
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.sent) == 0 {
		r.lastProgress = time.Now()
	}
	for _, m := range marks {
		p := position
		if r.exact { // with TLS, the whole record must be confirmed
			p -= uint64(offset - m.end)
		}
		r.sent = append(r.sent, sent{m, p})
	}
	r.start(ctx)
}

// start wakes run, starting it if needed. The caller holds mu.
func (r *acks) start(ctx context.Context) {
	if r.wake == nil {
		r.wake = make(chan struct{}, 1)
	}
	pause.Notify(r.wake)
	if !r.active {
		r.active = true
		ctx, r.stop = context.WithCancel(ctx)
		r.running.Go(func() { r.run(ctx) })
	}
}

// commandReceived is called when a client sends a command after it was sent this many answers. Behind a
// proxy, that is the proof that it has read all messages before the last of them.
func (r *acks) commandReceived(ctx context.Context, answers uint64) {
	if r.proxied == nil {
		return
	}
	r.checkConfirmed()
	r.mu.Lock()
	defer r.mu.Unlock()
	unproven := r.atProxy[:0]
	for _, d := range r.atProxy {
		if d.answersBefore < answers {
			r.addDue(d)
		} else {
			unproven = append(unproven, d)
		}
	}
	r.atProxy = unproven
	if len(r.due) > 0 {
		r.start(ctx)
	}
}

// close ends run and waits for it. The caller must not call written again.
func (r *acks) close() {
	r.mu.Lock()
	stop := r.stop
	r.mu.Unlock()
	if stop != nil {
		stop()
		r.running.Wait()
	}
	for _, d := range r.atProxy {
		r.addExpired(d)
	}
}

// run acknowledges received mail until no message is left, or ctx ends.
func (r *acks) run(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	poll := minPoll
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
			poll = minPoll
		case <-timer.C:
			poll = min(2*poll, maxPoll)
		}
		progress, open := r.checkConfirmed()
		if progress {
			poll = minPoll
		}
		wait := time.Duration(-1)
		if open {
			wait = poll
		}
		if n := r.dueCount(); n > 0 {
			if n >= ackCount || time.Since(r.acked) >= ackEvery {
				n = r.acknowledge(ctx)
				r.acked = time.Now()
			}
			if n > 0 && (wait < 0 || wait > ackEvery) {
				wait = ackEvery
			}
		}
		if wait < 0 && r.finish() {
			return
		}
		timer.Reset(max(wait, 0))
	}
}

// finish reports whether run must end. It returns false if new messages were written.
func (r *acks) finish() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active = len(r.wake) > 0; !r.active {
		r.stop()
	}
	return !r.active
}

// checkConfirmed moves the messages that TCP has confirmed from sent to due, or to taken behind a proxy.
// It reports whether there were any, and whether TCP can confirm more.
func (r *acks) checkConfirmed() (progress, open bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.sent) == 0 {
		return false, false
	}
	c, err := r.probe.confirmed()
	if err != nil {
		return false, false // the connection has ended
	}
	n := 0
	for n < len(r.sent) && (c.empty || r.sent[n].position <= c.upTo) {
		d := due{r.sent[n].mark, 1}
		if r.proxied == nil {
			r.addDue(d)
		} else {
			r.atProxy = mergeDue(r.atProxy, d)
			r.addExpired(d)
		}
		n++
	}
	if n > 0 {
		r.lastProgress = time.Now()
		r.metrics.confirmed.Add(float64(n))
		r.sent = append(r.sent[:0], r.sent[n:]...)
	}
	if len(r.sent) > 0 && time.Since(r.lastProgress) > r.stall {
		r.stalled()
	}
	return n > 0, c.alive && len(r.sent) > 0
}

// addDue adds messages to due. The caller holds mu.
func (r *acks) addDue(d due) {
	d.answersBefore = 0
	r.due = mergeDue(r.due, d)
}

// addExpired records that the proxy has received d, and makes due the earlier messages that have been
// unproven for too long. The caller holds mu.
func (r *acks) addExpired(d due) {
	if d.id = r.proxied.taken(d.incarnation, d.id); d.id != 0 {
		r.addDue(d)
	}
}

// dueCount returns the number of messages to acknowledge.
func (r *acks) dueCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for _, d := range r.due {
		n += d.count
	}
	return n
}

// acknowledge acknowledges all messages in due. It returns the number of messages for which
// that failed. They stay in due.
func (r *acks) acknowledge(ctx context.Context) (failed int) {
	r.mu.Lock()
	todo := r.due
	r.due = nil
	r.mu.Unlock()
	for _, d := range todo {
		if err := r.ack(ctx, d); err != nil {
			r.log.Debug("cannot acknowledge mail", "user", d.user, "up_to", d.id, "error", err)
			r.mu.Lock()
			r.putBack(d)
			r.mu.Unlock()
			failed += d.count
		}
	}
	return failed
}

// putBack puts d back into due after a failure. The caller holds mu.
func (r *acks) putBack(d due) {
	for i := range r.due {
		if r.due[i].user == d.user {
			return // a later message is due; acknowledging that one is enough
		}
	}
	r.due = append(r.due, d)
}

// ack acknowledges the messages of one user, and retries until the timeout. An acknowledgement is
// idempotent, so it needs no session.
func (r *acks) ack(ctx context.Context, d due) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	request := parley.Request{Command: parley.Ack{User: d.user, UpTo: d.id}}
	return transport.Retry(ctx, func() error {
		_, err := parley.Do(ctx, d.svc, request) // a refusal is fine: the user was deleted or the login has ended
		return err
	})
}

// waitReceived waits until TCP has confirmed all messages, but not longer than timeout.
func (r *acks) waitReceived(ctx context.Context, timeout time.Duration) {
	deadline := time.Now().Add(timeout)
	for poll := minPoll; ; poll *= 2 {
		_, open := r.checkConfirmed()
		if !open || time.Now().After(deadline) || !pause.For(ctx, poll) {
			return
		}
	}
}
