package bench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench/load"
)

// Without readers, a run acknowledges the mail of a mailbox after this many messages
// or bytes. Otherwise the mailboxes would fill up.
const (
	ackMessages = 1000
	ackBytes    = 4 << 20
)

// mailbox is one of the run's users.
type mailbox struct {
	name string
	sent atomic.Int64 // acknowledged messages
}

// sent counts a message that was stored in a mailbox, and periodically queues an Ack for that
// mailbox. It never blocks: Acks are cumulative, so dropping one is harmless.
func (r *run) sent(box *mailbox, id parley.MessageID) {
	every := int64(max(1, min(ackMessages, ackBytes/r.cfg.Size)))
	if box.sent.Add(1)%every != 0 {
		return
	}
	select {
	case r.acks <- parley.Ack{User: box.name, UpTo: id}:
	default:
	}
}

// acknowledge sends the acknowledgements until ctx ends. It uses a connection of its
// own, so the senders' commands do not wait for them.
func (r *run) acknowledge(ctx context.Context) {
	for {
		select {
		case a := <-r.acks:
			r.users.Client.Start(ctx, parley.Request{Command: a}, func(res parley.Result, err error) {
				if err == nil {
					err = res.Err()
				}
				if err != nil && ctx.Err() == nil {
					r.problems.add("acknowledge", err)
				}
			})
		case <-ctx.Done():
			return
		}
	}
}

// startReaders connects a reader for each mailbox, and waits until each has received a first
// message. The readers run until the context end is done.
func (r *run) startReaders(ctx, end context.Context, background *sync.WaitGroup) error {
	ctx, cancel := context.WithTimeout(ctx, r.setupTimeout())
	defer cancel()
	return load.Parallel(ctx, 64, len(r.boxes), func(ctx context.Context, i int) error {
		c, err := r.cfg.DialReader(r.connected)
		if err != nil {
			return err
		}
		ready := make(chan struct{})
		first := sync.OnceFunc(func() { close(ready) })
		watch := c.Receive
		if r.cfg.Mode == Room {
			watch = c.Watch // room messages need no acknowledgement
		}
		background.Go(func() {
			defer c.Close()
			load.Read(end, watch, r.boxes[i].name, func(m parley.Message) {
				if !r.deliver(m) {
					first()
				}
			}, func(err error) { r.problems.add("read", err) })
		})
		res, err := r.users.Session.Do(ctx, parley.Send{From: "bench", To: r.boxes[i].name, Body: "ready?"})
		if err == nil {
			err = res.Err()
		}
		if err != nil {
			return err
		}
		select {
		case <-ready:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("reader %d got no message: %w", i+1, context.Cause(ctx))
		}
	})
}

// deliver tells the sender of a message that a reader has got it. It returns false if no
// sender sent it.
func (r *run) deliver(m parley.Message) bool {
	now := r.m.now()
	t, ok := parseTag(m.Body)
	if ok && t.sender < len(r.senders) && t.slot < r.cfg.Window {
		r.senders[t.sender].ops[t.slot].delivered(t.number, now)
	}
	return ok
}
