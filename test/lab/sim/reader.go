package sim

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/pause"
)

// reader watches a mailbox. When the watch ends, it begins another one after the last
// message. A reader that acknowledges its mail sometimes begins from the start instead.
// Then it must get only new messages.
type reader struct {
	l    *Load
	box  string
	seen *check.Reader
	room *check.Reader // what is said in the room; nil: the user is no member
	acks bool

	at      parley.MessageID // the last message
	pending parley.MessageID // the last message if it may not be acknowledged yet
}

func (r *reader) run(c *Client) {
	rng := r.l.rng("reader" + r.box)
	for r.l.end.Err() == nil {
		ctx, cancel := context.WithTimeout(r.l.end, time.Duration(rng.Int64N(int64(10*time.Second))))
		err := r.watch(ctx, c)
		cancel()
		switch {
		case parley.CodeOf(err) == parley.CodeNoSuchUser:
			r.at, r.pending = 0, 0 // deleted, and perhaps created again
		case r.acks && r.ack(c) && rng.IntN(2) == 0:
			r.at = 0
		}
		pause.For(r.l.end, time.Duration(rng.Int64N(int64(50*time.Millisecond))))
	}
}

// watch reads messages until the watch ends.
func (r *reader) watch(ctx context.Context, c *Client) error {
	var nextAck time.Time
	for m, err := range c.Watch(ctx, r.box, r.at) {
		if err != nil {
			return err
		}
		if m.To == room && r.room != nil {
			r.room.Deliver(m)
		} else {
			r.seen.Deliver(m)
		}
		r.at, r.pending = m.ID, m.ID
		// On a long line, a reader that spent all its time waiting for acknowledgements would fall behind.
		if began := time.Now(); r.acks && m.Number%4 == 0 && began.After(nextAck) {
			r.ack(c)
			nextAck = time.Now().Add(time.Since(began))
		}
	}
	return nil
}

// ack acknowledges all messages so far, and reports whether that succeeded.
func (r *reader) ack(c *Client) bool {
	if r.pending == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	res, err := parley.Do(ctx, c, parley.Request{Command: parley.Ack{User: r.box, UpTo: r.pending, Rooms: true}})
	if err != nil || res.Code != parley.CodeOK {
		return false
	}
	r.pending = 0
	return true
}
