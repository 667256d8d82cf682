package rpc

import (
	"context"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley/api/parley"
)

// call is the state of one RPC. Once the handler has started, only the handler's goroutine uses it,
// except for the fields that the reservation's mutex guards.
type call struct {
	reservation
	method  string
	caller  *caller
	cancel  context.CancelCauseFunc
	timeout time.Duration // how long the call may take once its request has arrived
	// after, if not nil, runs once gRPC has accepted the outcome of the call for sending. responded
	// is false if the outcome is an error.
	after func(ctx context.Context, responded bool)
	// command is true once the call has started a command, which may take effect even if the call fails.
	command bool
}

// maxCallTime caps the deadline that a client can set for a call other than a watch.
const maxCallTime = time.Minute

type callKey struct{}

// callOf returns the call that [Gateway.begin] has stored in the context.
func callOf(ctx context.Context) *call {
	c, ok := ctx.Value(callKey{}).(*call)
	if !ok { // impossible, because begin adds it
		panic("rpc: the context has no call")
	}
	return c
}

// begin is gRPC's tap handler: it runs before a call's request is read, and must not block. The
// request must arrive within CommandTimeout, whatever the client's deadline, because a partial
// request occupies memory.
func (g *Gateway) begin(ctx context.Context, info *tap.Info) (context.Context, error) {
	c := &call{
		method:      info.FullMethodName,
		timeout:     g.cfg.CommandTimeout,
		reservation: reservation{memory: g.cfg.Memory, quotaKey: SourceOf(ctx).QuotaKey()},
	}
	if asksProvider(c.method) {
		c.timeout = max(c.timeout, providerCallTime)
	}
	if deadline, ok := ctx.Deadline(); ok {
		c.timeout = min(time.Until(deadline), maxCallTime) + time.Second // the extra second lets the client's deadline fire first
	}
	ctx, c.cancel = context.WithCancelCause(ctx) // gRPC cancels the parent
	c.awaitRequest(ctx, int64(g.cfg.MaxFrame), g.cfg.CommandTimeout)
	return context.WithValue(ctx, callKey{}, c), nil
}

// startTimeLimit records that the request has arrived, and returns a timer that cancels the call after
// its timeout.
func (c *call) startTimeLimit() *time.Timer {
	c.arrived()
	return time.AfterFunc(c.timeout, func() { c.cancel(errTimeout) })
}

// unary is the interceptor of all unary calls.
func (g *Gateway) unary(ctx context.Context, in any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (out any, err error) {
	c := callOf(ctx)
	if asksForStale(ctx) && !strings.HasPrefix(c.method, legacyPrefix) {
		ctx, _ = parley.WithStale(ctx)
	}
	limit := c.startTimeLimit()
	defer limit.Stop()
	defer func() {
		if p := recover(); p != nil {
			out, err = nil, g.panicked(c, p)
		}
		if m, ok := out.(proto.Message); ok && err == nil && c.response > 0 {
			out = c.withMemory(ctx, m, c.response)
			c.response = 0 // the response owns the memory now
		}
		c.release(&c.response)
		trailer := g.trailer(err)
		if asOf := FormatAsOf(ctx); asOf != "" {
			trailer.Set("parley-as-of", asOf)
		}
		_ = grpc.SetTrailer(ctx, trailer) // fails only if the call has ended
	}()
	if err := g.identify(ctx, c); err != nil {
		return nil, err
	}
	if err := c.caller.fillUser(in); err != nil {
		return nil, err
	}
	return handle(ctx, in)
}

// asksForStale reports whether the metadata of a call allows stale reads.
func asksForStale(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, "parley-stale"), "true")
}

// FormatAsOf returns the time of the stale answers that ctx has recorded, in the form of RFC 3339, or "" if
// there were none.
func FormatAsOf(ctx context.Context) string {
	asOf := parley.StaleReadsOf(ctx).AsOf()
	if asOf.IsZero() {
		return ""
	}
	return asOf.UTC().Format(time.RFC3339)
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
	return handle(srv, budgetedStream{ss, c})
}

// budgetedStream wraps a stream, lifts its time limit when the request arrives, and charges what it sends
// to the memory budget. Reflection streams keep the time limit, because anonymous clients may open
// them.
type budgetedStream struct {
	grpc.ServerStream
	call *call
}

// SendMsg waits until the memory budget has room for the message, and then sends it.
func (r budgetedStream) SendMsg(message any) error {
	m, ctx := message.(proto.Message), r.Context()
	n := int64(max(proto.Size(m), trackedSize))
	if err := r.call.memory.Acquire(ctx, r.call.quotaKey, n); err != nil {
		return StatusOf(outOfMemory(err))
	}
	return r.ServerStream.SendMsg(r.call.withMemory(ctx, m, n))
}

func (r budgetedStream) RecvMsg(m any) error {
	err := r.ServerStream.RecvMsg(m)
	if err == nil && strings.HasPrefix(r.call.method, "/parley.") {
		r.call.arrived()
		err = r.call.caller.fillUser(m)
	}
	return err
}

// panicked logs a recovered panic and returns the status for its call. Other calls are not affected.
func (g *Gateway) panicked(c *call, p any) error {
	g.metrics.panics.Inc()
	g.log.Error("panic while serving a gRPC call", "method", c.method, "panic", p, "stack", string(debug.Stack()))
	return status.Error(codes.Internal, "a bug in the node; see its log")
}

// trailer returns the trailer of a call: the node, the leader, and the reason and class of an error.
func (g *Gateway) trailer(err error) metadata.MD {
	md := metadata.Pairs("parley-node", g.cfg.NodeID)
	if info := errorInfo(err); info != nil {
		md.Append("parley-reason", info.GetReason())
		md.Append("parley-class", info.GetMetadata()[classKey])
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

// observer is the [stats.Handler], which gRPC tells when connections and calls begin and end.
type observer struct{ g *Gateway }

func (o observer) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// HandleRPC updates the metrics and runs a call's after function. gRPC reports the end of a call
// last, on the handler's goroutine.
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
