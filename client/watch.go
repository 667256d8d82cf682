package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Watch implements [parley.Service]. If the connection is lost, it resumes after the last
// message on the next connection, so no message is missed or repeated. It ends with
// CodeNoSuchUser when the user is deleted, even if a new user takes the name.
//
// The consumer may be slow. Flow control keeps the server only a few messages ahead, and
// other requests on the connection are not held up.
func (c *Client) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		watchCtx := ctx
		after, err := c.resolveStart(ctx, user, after)
		for try := 0; err == nil; try++ {
			var l *link
			if l, err = c.await(ctx); err != nil {
				break
			}
			if err = l.denied.Err(); err != nil {
				break
			}
			for m, werr := range l.conn.Watch(watchCtx, user, after) {
				if werr != nil {
					err = werr
					break
				}
				if m.ID <= after && m.Event == nil {
					continue
				}
				if !yield(m, nil) {
					return
				}
				after, try = max(after, m.ID), 0
			}
			if c.logInAgain(parley.ReasonOf(err)) {
				err = errLoggingIn
			}
			watchCtx = parley.WithResumed(ctx)
			if ctx.Err() == nil && (err == nil || parley.CodeOf(err).Retryable()) {
				c.mu.Lock()
				l.recordOutcome(time.Now(), err)
				c.mu.Unlock()
				c.notifyManager()
				err = nil
				pause.For(ctx, retryWait(try))
			}
		}
		if ctx.Err() != nil {
			err = c.watchEnd(ctx, err)
		}
		yield(parley.Message{}, err)
	}
}

// resolveStart replaces an after of 0 with the user's incarnation, which precedes all of the user's
// messages. That ties the watch to this user, even if the name is later reused.
func (c *Client) resolveStart(ctx context.Context, user string, after parley.MessageID) (parley.MessageID, error) {
	if after != 0 {
		return after, nil
	}
	r, err := parley.Ask(ctx, c, parley.Inbox{User: user, Limit: -1})
	return parley.MessageID(r.Incarnation), err
}

// watchEnd returns the error of a watch whose context has ended.
func (c *Client) watchEnd(ctx context.Context, err error) error {
	why := c.ctxError(ctx)
	if c.current() != nil || errors.Is(why, ctx.Err()) {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w: %w", why, ctx.Err())
}

// Receive batches its acknowledgments.
const (
	ackMessages  = 100                   // maximum size of a batch
	ackDelay     = 50 * time.Millisecond // maximum delay of a batch with a direct message
	roomAckDelay = 2 * time.Second       // maximum delay of a batch with only messages of rooms
	ackTimeout   = time.Second           // timeout for sending one acknowledgment
)

// Receive is like Watch, but also acknowledges the messages, so that they leave the mailbox.
// A message counts as read when the loop asks for the next one. If the loop ends with break,
// its last message stays unread. Direct messages that the user has sent to others are left out.
// Events, if ctx asks for them, are not acknowledged.
//
// Acknowledgments are sent after 50 ms or 100 messages, and when the loop ends. Messages of
// rooms wait for 2 s, because they take no space in the user's mailbox. Delivery is at least
// once: if an acknowledgment is lost with its connection, the next Receive may yield its
// messages again.
func (c *Client) Receive(ctx context.Context, user string, from parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		a := acker{
			client: c,
			user:   user,
			read:   make(chan struct{}, 1),
			full:   make(chan struct{}, 1),
			last:   make(chan struct{}),
			done:   make(chan struct{}),
		}
		go a.run(ctx)
		defer a.stop()
		for m, err := range c.Watch(ctx, user, from) {
			own := m.To != "" && m.To[0] != '#'
			if !own && !yield(m, err) {
				return
			}
			if err == nil && m.Event == nil {
				a.add(m)
			}
		}
	}
}

// acker acknowledges messages in the background. The loop waits for it only in stop.
type acker struct {
	client *Client
	user   string
	read   chan struct{} // there are messages to acknowledge
	full   chan struct{} // there are ackMessages
	last   chan struct{} // closed by stop
	done   chan struct{} // closed when run has ended

	mu        sync.Mutex
	upTo      parley.MessageID
	n         int
	hasDirect bool // the batch has a message from the user's own mailbox
}

func (a *acker) add(m parley.Message) {
	a.mu.Lock()
	a.upTo, a.hasDirect = m.ID, a.hasDirect || m.To == ""
	a.n++
	n := a.n
	if !a.hasDirect {
		n = 0
	}
	a.mu.Unlock()
	pause.Notify(a.read)
	if n >= ackMessages {
		pause.Notify(a.full)
	}
}

func (a *acker) stop() {
	close(a.last)
	<-a.done
}

func (a *acker) run(ctx context.Context) {
	defer close(a.done)
	delay := time.NewTimer(0)
	defer delay.Stop()
	var due time.Time // when the timer fires; zero: it does not matter
	for {
		select {
		case <-a.read:
			if at := time.Now().Add(a.delay()); due.IsZero() || at.Before(due) {
				due = at
				delay.Reset(time.Until(at))
			}
			continue
		case <-delay.C:
		case <-a.full:
		case <-a.last:
			a.flush(context.WithoutCancel(ctx))
			return
		}
		due = time.Time{}
		if ctx.Err() == nil {
			a.flush(ctx)
		}
	}
}

func (a *acker) delay() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.hasDirect {
		return ackDelay
	}
	return roomAckDelay
}

// flush acknowledges the messages that were read. If that fails, it schedules another attempt.
func (a *acker) flush(ctx context.Context) {
	a.mu.Lock()
	upTo, n, mail := a.upTo, a.n, a.hasDirect
	a.n, a.hasDirect = 0, false
	a.mu.Unlock()
	if n == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	ack := parley.Request{Command: parley.Ack{User: a.user, UpTo: upTo, Rooms: true}}
	if _, err := parley.Do(ctx, a.client, ack); err != nil {
		a.mu.Lock()
		a.n++
		a.hasDirect = a.hasDirect || mail
		a.mu.Unlock()
		pause.Notify(a.read)
	}
}
