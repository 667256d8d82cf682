package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench/load"
	"github.com/parley-chat/parley/internal/pause"
)

// send runs one sender. It sends messages to all mailboxes in turn until the context stop is done.
// Then it waits for the pending ones, at most until the context end is done.
func (r *run) send(stop, end context.Context, c load.Client, number int) {
	defer c.Close()
	session := parley.NewSession(c)
	name := fmt.Sprintf("s%d", number+1)
	every := time.Duration(0) // between two messages
	if r.cfg.Rate > 0 {
		every = time.Duration(float64(time.Second) * float64(r.cfg.Senders) / r.cfg.Rate)
	}
	slots := make(chan struct{}, window)
	acquire := func(ctx context.Context) bool {
		select {
		case slots <- struct{}{}:
			return true
		case <-ctx.Done():
			return false
		}
	}
	next := time.Now()
	for i := number; pause.For(stop, time.Until(next)) && acquire(stop); i++ {
		began := time.Now()
		stream := r.stream(name, number, i)
		r.log.Start(end, session, stream, func(err error) {
			if err == nil {
				r.acknowledged(began)
				<-slots
				return
			}
			if end.Err() == nil {
				r.problem(err)
			}
			time.AfterFunc(100*time.Millisecond, func() { <-slots }) // back off, so that errors do not spin
		})
		if next = next.Add(every); time.Since(next) > 100*time.Millisecond {
			next = time.Now() // after a delay, do not send the missed messages all at once
		}
	}
	for range window {
		if !acquire(end) {
			return
		}
	}
}

// acknowledged records the acknowledgement of a message that was sent at began, and reports the
// gaps that this closes.
func (r *run) acknowledged(began time.Time) {
	for _, f := range r.gaps.acknowledged(began, time.Now()) {
		r.event(Event{Kind: EventGap, Failure: f})
	}
}

// drain waits until no mailbox has unread mail. Then nothing more can arrive.
func (r *run) drain(ctx context.Context) error {
	return load.Parallel(ctx, r.cfg.Senders, r.cfg.Senders, func(ctx context.Context, i int) error {
		mailbox, reason := r.users.Names[i], errors.New("no answer")
		for {
			result, err := r.users.Client.Get(ctx, parley.Inbox{User: mailbox, Limit: -1})
			switch {
			case err == nil && result.Code != parley.CodeOK:
				return fmt.Errorf("%s: %w", mailbox, result.Err())
			case err == nil && result.Unread == 0:
				return nil
			case err == nil:
				reason = fmt.Errorf("%d unread messages in %s", result.Unread, mailbox)
			case ctx.Err() == nil:
				reason = err
			}
			if !pause.For(ctx, 50*time.Millisecond) {
				return fmt.Errorf("%w: %w", context.Cause(ctx), reason)
			}
		}
	})
}
