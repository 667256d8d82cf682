package rpc

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"

	"github.com/parley-chat/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport"
)

// leaveWithin is the time in which the watches of a node without a leader end. The clients do not come to
// the next node all at once.
const leaveWithin = time.Second / 2

// leaveWithoutLeader ends a call when the node has no leader.
func (g *Gateway) leaveWithoutLeader(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(g.led.Load(), func() {
		pause.For(ctx, rand.N(leaveWithin))
		callOf(ctx).cancel(errNoLeader)
	})
}

// Watch sends messages until the client or the node ends the call, or the user is deleted.
func (c *chat) Watch(in *parleyv1.WatchRequest, out grpc.ServerStreamingServer[parleyv1.WatchResponse]) error {
	ctx := out.Context()
	after, err := parseMessageID(in.GetAfter())
	if err != nil {
		return err
	}
	stop := c.g.leaveWithoutLeader(ctx)
	defer stop()
	if err := out.SendHeader(nil); err != nil {
		return err
	}
	for m, err := range transport.Watch(ctx, callOf(ctx).caller.svc, in.GetUser(), after) {
		if err == nil && (in.GetOwn() || !isOwn(&m)) {
			err = unsent(m.ID, out.Send(WatchResponse(m)))
		}
		if err = cmp.Or(ctx.Err(), err); err != nil { // after the end of ctx, an error is only a consequence
			return failure(ctx, err)
		}
	}
	return nil // not reached: the last value is an error
}

// isOwn returns whether the user of a watch has sent a message to another user.
func isOwn(m *parley.Message) bool { return m.To != "" && m.To[0] != '#' }

// WatchResponse returns a message as the client of a watch gets it.
func WatchResponse(m parley.Message) *parleyv1.WatchResponse {
	return &parleyv1.WatchResponse{Message: toMessage(m)}
}

// unsent returns the error of a watch whose client has not taken a message, or nil.
func unsent(id parley.MessageID, err error) error {
	if err == nil {
		return nil
	}
	return parley.Errorf(parley.CodeBadRequest, "message %v cannot be sent: %v", id, err)
}

// Watcher is the client of [Gateway.Watch]. The calls of its functions never overlap.
type Watcher struct {
	Read  Read
	Begin func() error               // is called if the watch is not refused; nil saves a query
	Send  func(parley.Message) error // returns when the client has the message
	End   func(error)                // is called last, with a status
}

// Watch makes the call Watch of parley.v1, as [Gateway.Invoke] makes the others. It returns when the watch has
// begun, so an idle watch needs no goroutine.
func (g *Gateway) Watch(ctx context.Context, client Watcher) {
	ctx, observed := g.observe(ctx, "Watch")
	w := &watch{g: g, ctx: ctx, send: client.Send}
	stay, keep := g.leaveWithoutLeader(ctx), context.AfterFunc(g.draining, func() { callOf(ctx).cancel(errDraining) })
	ended := client.End
	w.end = func(err error) {
		stay()
		keep()
		observed(err)
		ended(err)
	}
	if err := w.begin(client); err != nil {
		w.end(err)
		return
	}
	w.subscribe()
}

// watch is a call of [Gateway.Watch].
type watch struct {
	transport.Resumption
	g    *Gateway
	ctx  context.Context
	in   parleyv1.WatchRequest
	send func(parley.Message) error
	end  func(error)
}

// begin reads the request, and returns the status of a refusal.
func (w *watch) begin(client Watcher) (err error) {
	c := callOf(w.ctx)
	defer func() {
		if p := recover(); p != nil {
			err = w.g.panicked(c, p)
		}
	}()
	if err := client.Read.receive(w.ctx, &w.in); err != nil {
		return err
	}
	if err := w.g.identify(w.ctx, c); err != nil {
		return err
	}
	c.arrived() // only now, so the login has a time limit, too
	if w.After, err = parseMessageID(w.in.GetAfter()); err != nil || client.Begin == nil {
		return err
	}
	_, err = w.g.get(w.ctx, parley.Inbox{User: w.in.GetUser(), Limit: -1})
	if c.release(&c.answer); err != nil {
		return err
	}
	return client.Begin()
}

func (w *watch) subscribe() {
	w.g.watches.Subscribe(w.ctx, callOf(w.ctx).caller.svc, w.in.GetUser(), w.After, func(m parley.Message, err error) bool {
		if err == nil && (w.in.GetOwn() || !isOwn(&m)) {
			err = unsent(m.ID, w.show(&m))
		}
		if err != nil {
			go w.interrupted(err) // the subscription ends when this function has returned
			return false
		}
		w.After = m.ID
		return true
	}, nil)
}

// show waits until there is memory for a message, and sends it. A short one fits callSpace.
func (w *watch) show(m *parley.Message) error {
	if n := int64(len(m.Body) + len(m.Attributes)); n > trackedSize {
		c := callOf(w.ctx)
		if err := c.memory.Acquire(w.ctx, c.who, n); err != nil {
			return err
		}
		defer c.memory.Release(c.who, n)
	}
	return w.send(*m)
}

func (w *watch) interrupted(err error) {
	if w.Resume(w.ctx, err) {
		w.subscribe()
	} else {
		w.end(failure(w.ctx, cmp.Or(w.ctx.Err(), err)))
	}
}
