package mux

import (
	"context"
	"fmt"
	"iter"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/wire"
)

// watchWindow is the flow control window of a watch: how many messages the server may send ahead of
// the consumer.
const watchWindow = 128

// clientWatch is the client's end of a watch. Its fields are guarded by out.mu.
type clientWatch struct {
	queue  []parley.Message // arrived, not yet read by the consumer
	credit int              // how many more messages the server can send
	err    error            // why the watch has ended; the consumer gets it after the queue
	wake   chan struct{}    // has a value if queue or err has changed
}

func (w *clientWatch) end(err error) {
	w.err = err
	pause.Notify(w.wake)
}

// Watch watches a mailbox like [parley.Service]. If the connection is lost, the last error
// has CodeInterrupted, and comes after the messages that had arrived.
func (c *Conn) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		id, w, err := c.subscribe(ctx, user, after)
		if err != nil {
			yield(parley.Message{}, err)
			return
		}
		defer c.unsubscribe(id)
		consumed := 0
		for {
			if ctx.Err() != nil {
				yield(parley.Message{}, context.Cause(ctx))
				return
			}
			arrived, ended := c.arrived(w)
			for _, m := range arrived {
				if !yield(m, nil) {
					return
				}
				if consumed++; consumed == watchWindow/2 {
					c.grant(id, w, consumed)
					consumed = 0
				}
			}
			switch {
			case len(arrived) > 0:
				continue
			case ended != nil:
				yield(parley.Message{}, ended)
				return
			}
			select {
			case <-w.wake:
			case <-ctx.Done():
			}
		}
	}
}

func (c *Conn) subscribe(ctx context.Context, user string, after parley.MessageID) (uint64, *clientWatch, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if err := c.checkSend(); err != nil {
		return 0, nil, err
	}
	c.lastID++
	id := c.lastID
	f := &wire.Frame{
		Kind: wire.KindWatch, ID: id, User: user, After: after, Credit: watchWindow,
		Events: parley.WantsEvents(ctx), Resumed: parley.IsResumed(ctx),
	}
	if err := c.post(f); err != nil {
		return 0, nil, err
	}
	w := &clientWatch{credit: watchWindow, wake: make(chan struct{}, 1)}
	c.watches[id] = w
	return id, w, nil
}

// unsubscribe ends the watch if the server has not ended it.
func (c *Conn) unsubscribe(id uint64) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if _, ok := c.watches[id]; !ok {
		return
	}
	delete(c.watches, id)
	if c.err == nil {
		_ = c.post(&wire.Frame{Kind: wire.KindCancel, ID: id}) // encoding it cannot fail
	}
}

// arrived returns the messages that have arrived, and why the watch has ended.
func (c *Conn) arrived(w *clientWatch) ([]parley.Message, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	ms := w.queue
	w.queue = nil
	return ms, w.err
}

// grant gives the server credit for n more messages.
func (c *Conn) grant(id uint64, w *clientWatch, n int) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if c.err == nil && w.err == nil {
		w.credit += n
		_ = c.post(&wire.Frame{Kind: wire.KindCredit, ID: id, Credit: uint64(n)}) // encoding it cannot fail
	}
}

func (c *Conn) handlePush(id uint64, ms []parley.Message) error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	w := c.watches[id]
	if w == nil {
		return nil // the watch was canceled before the message arrived
	}
	if len(ms) > w.credit {
		return fmt.Errorf("%w: %d messages pushed, %d allowed", wire.ErrMalformed, len(ms), w.credit)
	}
	w.credit -= len(ms)
	if len(w.queue) == 0 {
		w.queue = ms
	} else {
		w.queue = append(w.queue, ms...)
	}
	pause.Notify(w.wake)
	return nil
}
