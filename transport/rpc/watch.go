package rpc

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport"
)

// leaveJitter is the maximum jitter with which a node ends its watches when clients should leave it, so that
// they do not all reconnect to the next node at once.
const leaveJitter = time.Second / 2

// cancelWhenLeaving arranges for the call to be canceled when the node is sick, or has had no leader for a while.
func (g *Gateway) cancelWhenLeaving(ctx context.Context) (stop func() bool) {
	keeps := g.keepsWatches.Load()
	return context.AfterFunc(keeps, func() {
		pause.For(ctx, rand.N(leaveJitter))
		callOf(ctx).cancel(context.Cause(keeps))
	})
}

// Watch sends messages until the client or the node ends the call, or the user is deleted.
func (c *chat) Watch(in *parleyv1.WatchRequest, out grpc.ServerStreamingServer[parleyv1.WatchResponse]) error {
	ctx := out.Context()
	after, err := parseMessageID(in.GetAfter())
	if err != nil {
		return err
	}
	stop := c.g.cancelWhenLeaving(ctx)
	defer stop()
	if err := out.SendHeader(nil); err != nil {
		return err
	}
	for m, err := range transport.Watch(watchContext(ctx, in), callOf(ctx).caller.svc, in.GetUser(), after) {
		if err == nil && (in.GetOwn() || !isOwn(&m)) {
			err = wrapSendError(m.ID, out.Send(WatchResponse(m)))
		}
		if err = cmp.Or(ctx.Err(), err); err != nil { // after the end of ctx, an error is only a consequence
			return failure(ctx, err)
		}
	}
	return nil // not reached: the last value is an error
}

// watchContext returns the context for the watch that a request asks for.
func watchContext(ctx context.Context, in *parleyv1.WatchRequest) context.Context {
	if in.GetEvents() {
		return parley.WithEvents(ctx)
	}
	return ctx
}

// isOwn reports whether a message in a watch is a direct message that the watching user has sent.
func isOwn(m *parley.Message) bool { return m.To != "" && m.To[0] != '#' }

// WatchResponse converts a message or an event for the client of a watch.
func WatchResponse(m parley.Message) *parleyv1.WatchResponse {
	if m.Event != nil {
		return &parleyv1.WatchResponse{Event: toEvent(m)}
	}
	return &parleyv1.WatchResponse{Message: toMessage(m)}
}

// wrapSendError wraps the error from sending a message to the client of a watch, with a code that is not
// retried. It returns nil for nil.
func wrapSendError(id parley.MessageID, err error) error {
	if err == nil {
		return nil
	}
	return parley.Errorf(parley.CodeBadRequest, "message %v cannot be sent: %v", id, err)
}

// Watcher holds the callbacks of [Gateway.Watch]. They are never called concurrently.
type Watcher struct {
	Read  Read
	Begin func() error               // called once the watch is accepted; if nil, the user is not checked beforehand
	Send  func(parley.Message) error // returns once the message has been sent
	End   func(error)                // called last, with a gRPC status
	// EventsBegun, if not nil, is called once in a watch with events, as soon as no later change can be
	// missed. That is before the first call of Send.
	EventsBegun func()
}

// Watch runs the Watch method of parley.v1 for another gateway, as [Gateway.Invoke] runs the unary
// ones. It returns once the watch has started, so an idle watch needs no goroutine.
func (g *Gateway) Watch(ctx context.Context, client Watcher) {
	ctx, observed := g.observe(ctx, parleyv1.ChatService_Watch_FullMethodName)
	w := &watch{g: g, ctx: ctx, send: client.Send, eventsBegun: client.EventsBegun}
	stopLeaveCheck := g.cancelWhenLeaving(ctx)
	stopDrainCheck := context.AfterFunc(g.draining, func() { callOf(ctx).cancel(errDraining) })
	ended := client.End
	w.end = func(err error) {
		stopLeaveCheck()
		stopDrainCheck()
		observed(err)
		ended(err)
	}
	if err := w.begin(client); err != nil {
		w.end(err)
		return
	}
	w.subscribe(ctx)
}

// watch is a call of [Gateway.Watch].
type watch struct {
	transport.Resumption
	g    *Gateway
	ctx  context.Context
	in   parleyv1.WatchRequest
	send func(parley.Message) error
	end  func(error)

	eventsBegun func() // nil once it has been called, or if the client has none
}

// begin reads the request and authenticates the client. The error is a gRPC status.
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
	c.arrived() // after the login, so that the time limit covers it
	if err := c.caller.fillUser(&w.in); err != nil {
		return err
	}
	if w.After, err = parseMessageID(w.in.GetAfter()); err != nil || client.Begin == nil {
		return err
	}
	_, err = w.g.get(w.ctx, parley.Inbox{User: w.in.GetUser(), Limit: -1})
	c.release(&c.response)
	if err != nil {
		return err
	}
	return client.Begin()
}

func (w *watch) subscribe(ctx context.Context) {
	ctx, svc := watchContext(ctx, &w.in), callOf(ctx).caller.svc
	var first sync.Once // the first message, pause or error tells whether the subscription has begun
	begun := func() { first.Do(w.reportBegun) }
	w.g.watches.Subscribe(ctx, svc, w.in.GetUser(), w.After, func(m parley.Message, err error) bool {
		if err == nil {
			begun()
		}
		if err == nil && (w.in.GetOwn() || !isOwn(&m)) {
			err = wrapSendError(m.ID, w.sendWithMemory(&m))
		}
		if err != nil {
			first.Do(func() {})
			go w.interrupted(err) // the subscription ends when this function has returned
			return false
		}
		w.After = max(w.After, m.ID)
		return true
	}, begun)
}

// reportBegun tells the client that its first subscription with events has begun.
func (w *watch) reportBegun() {
	if w.in.GetEvents() && w.eventsBegun != nil {
		w.eventsBegun()
		w.eventsBegun = nil
	}
}

// sendWithMemory sends a message. A long one first waits for room in the memory budget; a short one is covered
// by what the open call has reserved.
func (w *watch) sendWithMemory(m *parley.Message) error {
	if n := int64(len(m.Body) + len(m.Attributes)); n > trackedSize {
		c := callOf(w.ctx)
		if err := c.memory.Acquire(w.ctx, c.quotaKey, n); err != nil {
			return err
		}
		defer c.memory.Release(c.quotaKey, n)
	}
	return w.send(*m)
}

func (w *watch) interrupted(err error) {
	if w.Resume(w.ctx, err) {
		w.subscribe(parley.WithResumed(w.ctx))
	} else {
		w.end(failure(w.ctx, cmp.Or(w.ctx.Err(), err)))
	}
}
