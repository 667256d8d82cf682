package rpc

import (
	"context"
	"runtime/debug"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley"
)

// call is the state of a call. After the handler has begun, only its goroutine uses it.
type call struct {
	space
	method string
	caller *caller
	cancel context.CancelCauseFunc
	rest   time.Duration // time for the call after its request has arrived
	// after is called when gRPC has taken the outcome of the call. responded is false if the
	// outcome is an error. nil: no such function.
	after func(ctx context.Context, responded bool)
	// command: a command was started.
	command bool
}

// maxCallTime limits the deadline of a client for a call that is not a watch.
const maxCallTime = time.Minute

type callKey struct{}

// callOf returns the call of a context.
func callOf(ctx context.Context) *call {
	c, ok := ctx.Value(callKey{}).(*call)
	if !ok { // impossible, because begin adds it
		panic("rpc: the context has no call")
	}
	return c
}

// begin is called by gRPC before it reads a call's request. The request must arrive within
// CommandTimeout, whatever the deadline of the client, because it needs memory meanwhile. begin
// must not block.
func (g *Gateway) begin(ctx context.Context, info *tap.Info) (context.Context, error) {
	c := &call{method: info.FullMethodName, rest: g.cfg.CommandTimeout, space: space{memory: g.cfg.Memory, who: SourceOf(ctx).QuotaKey()}}
	if deadline, ok := ctx.Deadline(); ok {
		c.rest = min(time.Until(deadline), maxCallTime) + time.Second // the deadline ends first
	}
	ctx, c.cancel = context.WithCancelCause(ctx) // gRPC cancels the parent
	c.beginArrival(ctx, int64(g.cfg.MaxFrame), g.cfg.CommandTimeout)
	return context.WithValue(ctx, callKey{}, c), nil
}

// unary is the interceptor of all unary calls.
func (g *Gateway) unary(ctx context.Context, in any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (out any, err error) {
	c := callOf(ctx)
	c.arrived()
	limit := time.AfterFunc(c.rest, func() { c.cancel(errTimeout) })
	defer limit.Stop()
	defer func() {
		if p := recover(); p != nil {
			out, err = nil, g.panicked(c, p)
		}
		if m, ok := out.(proto.Message); ok && err == nil && c.answer > 0 {
			out, c.answer = c.withMemory(ctx, m, c.answer), 0
		}
		c.release(&c.answer)
		grpc.SetTrailer(ctx, g.trailer(err)) // fails only if the call has ended
	}()
	if err := g.identify(ctx, c); err != nil {
		return nil, err
	}
	return handle(ctx, in)
}

// stream is the interceptor of all streams. After the request has arrived, watches have no time
// limit.
func (g *Gateway) stream(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) (err error) {
	c := callOf(ss.Context())
	stop := context.AfterFunc(g.draining, func() { c.cancel(errDraining) })
	defer stop()
	defer func() {
		if p := recover(); p != nil {
			err = g.panicked(c, p)
		}
		ss.SetTrailer(g.trailer(err))
	}()
	if err := c.start(ss.Context()); err != nil {
		return err
	}
	if err := g.identify(ss.Context(), c); err != nil {
		return err
	}
	return handle(srv, requested{ss, c})
}

// requested is a stream whose time limit ends with the first message. The streams of
// reflection keep their limit, because strangers may open them.
type requested struct {
	grpc.ServerStream
	call *call
}

// SendMsg waits until there is memory for the message.
func (r requested) SendMsg(message any) error {
	m, ctx := message.(proto.Message), r.Context()
	n := int64(max(proto.Size(m), trackedSize))
	if err := r.call.memory.Acquire(ctx, r.call.who, n); err != nil {
		return newStatus(parley.CodeOverloaded, err.Error())
	}
	return r.ServerStream.SendMsg(r.call.withMemory(ctx, m, n))
}

func (r requested) RecvMsg(m any) error {
	err := r.ServerStream.RecvMsg(m)
	if err == nil && strings.HasPrefix(r.call.method, "/parley.") {
		r.call.arrived()
	}
	return err
}

// panicked returns the status for a call that panicked. Only that call ends.
func (g *Gateway) panicked(c *call, p any) error {
	g.metrics.panics.Inc()
	g.log.Error("panic while serving a gRPC call", "method", c.method, "panic", p, "stack", string(debug.Stack()))
	return status.Error(codes.Internal, "a bug in the node; see its log")
}

// trailer returns the trailer of a call: the node, the leader, and the reason of an error.
func (g *Gateway) trailer(err error) metadata.MD {
	md := metadata.Pairs("parley-node", g.cfg.NodeID)
	if reason := reasonOf(err); reason != "" {
		md.Append("parley-reason", reason)
	}
	if g.cfg.Leadership == nil {
		return md
	}
	switch leader, _ := g.cfg.Leadership(); {
	case leader.ID == "":
	case leader.Client == "":
		md.Append("parley-leader", leader.ID)
	default:
		md.Append("parley-leader", leader.ID)
		md.Append("parley-leader-address", leader.Client)
	}
	return md
}

// observer is called by gRPC when connections and calls begin and end.
type observer struct{ g *Gateway }

func (o observer) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// HandleRPC counts calls. The end of a call is the last thing that happens on its goroutine.
func (o observer) HandleRPC(ctx context.Context, s stats.RPCStats) {
	switch s := s.(type) {
	case *stats.Begin:
		o.g.metrics.open.Inc()
	case *stats.End:
		c := callOf(ctx)
		o.g.metrics.open.Dec()
		o.g.metrics.calls.WithLabelValues(c.method, status.Code(s.Error).String()).Inc()
		if c.after != nil {
			c.after(ctx, s.Error == nil)
		}
	}
}
