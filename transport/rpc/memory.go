package rpc

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// What a call reserves in the node's memory budget for clients.
const (
	callMemory     = 8 << 10  // bytes for each open call
	responseMemory = 64 << 10 // bytes for the response to a query, before its size is known
	// lateAfter is how long a request may take to arrive before it must reserve memory for the largest
	// possible request. Until then, the client's bandwidth limits how much of it can be buffered.
	lateAfter = 100 * time.Millisecond
)

// reservation records how many bytes a call holds in the memory budget for clients.
type reservation struct {
	memory   *fair.Semaphore
	quotaKey string // the quota key that the bytes are charged to
	response int64  // held for the response; only the handler's goroutine uses it

	mu      sync.Mutex
	open    int64       // held for the open call
	request int64       // held for a request that is slow to arrive
	arrival *time.Timer // limits the wait for the request; nil once it has arrived
	refused error       // the status of a call that was denied memory
	stream  grpc.ServerTransportStream
}

// awaitRequest reserves memory for a new call, and cancels the call unless its request arrives within
// limit. largest is the maximum size of a request.
func (c *call) awaitRequest(ctx context.Context, largest int64, limit time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.tryReserve(&c.open, callMemory) {
		return
	}
	context.AfterFunc(ctx, c.end)
	c.arrival = time.AfterFunc(min(lateAfter, limit), func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		switch {
		case c.arrival == nil:
		case c.request == 0 && limit > lateAfter && c.tryReserve(&c.request, largest):
			c.arrival.Reset(limit - lateAfter)
		case c.refused == nil:
			c.cancel(errTimeout)
		default:
			c.abort()
		}
	})
}

// tryReserve reserves n bytes and records them in held, or marks the call as refused. c.mu must be held.
func (c *call) tryReserve(held *int64, n int64) bool {
	if !c.memory.TryAcquire(c.quotaKey, n) {
		c.refused = StatusOf(outOfMemory(c.memory.Refusal(c.quotaKey, n)))
		return false
	}
	*held = n
	return true
}

// outOfMemory wraps the error with which the memory budget has denied a reservation.
func outOfMemory(err error) error {
	return parley.Errorf(parley.CodeOverloaded, "%v", err).WithReason(parley.ReasonMemoryQuota)
}

// abort ends a refused call whose request is still being read. c.mu must be held.
func (c *call) abort() {
	// Without this, gRPC would tell the client that the call was canceled, which nobody retries.
	if s, ok := c.stream.(interface{ WriteStatus(*status.Status) error }); ok {
		_ = s.WriteStatus(status.Convert(c.refused)) // the client has gone
	}
	c.cancel(c.refused)
}

// start runs before a request is read. It returns a status if the call was denied memory.
func (c *call) start(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stream = grpc.ServerTransportStreamFromContext(ctx)
	return c.refused
}

// arrived stops the timer for the request, and releases the memory reserved for it.
func (c *call) arrived() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.arrival != nil {
		c.arrival.Stop()
		c.arrival = nil
	}
	c.release(&c.request)
}

// end releases the memory of the call itself and of its request. It runs when the call's context ends.
func (c *call) end() {
	c.arrived()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.release(&c.open)
}

func (s *reservation) release(held *int64) {
	if *held > 0 {
		s.memory.Release(s.quotaKey, *held)
		*held = 0
	}
}

// reserveResponse reserves memory for the response to a query, and waits for it if necessary.
func (c *call) reserveResponse(ctx context.Context) error {
	if c.response > 0 { // reserved already: one call can read several pages
		return nil
	}
	if err := c.memory.Acquire(ctx, c.quotaKey, responseMemory); err != nil {
		return outOfMemory(err)
	}
	c.response = responseMemory
	return nil
}

// trackedResponse is a response together with its share of the memory budget, which is released once the
// response has been sent.
type trackedResponse struct {
	proto.Message
	memory   *fair.Semaphore
	quotaKey string
	held     int64
	conn     context.Context // ends with the gRPC connection; if nil, the sender must call release
	once     sync.Once
	stop     func() bool
}

// withMemory wraps a response, and hands it n bytes that the caller has reserved.
func (c *call) withMemory(ctx context.Context, m proto.Message, n int64) *trackedResponse {
	conn, _ := ctx.Value(connKey{}).(*conn)
	a := &trackedResponse{Message: m, memory: c.memory, quotaKey: c.quotaKey, held: n}
	if conn != nil {
		a.conn = conn.ctx
	}
	return a
}

func (a *trackedResponse) release() {
	a.once.Do(func() { a.memory.Release(a.quotaKey, a.held) })
}

// marshal encodes the response into a buffer that releases the reservation when gRPC frees it.
func (a *trackedResponse) marshal() (mem.BufferSlice, error) {
	buffer := make([]byte, 0, max(proto.Size(a.Message), trackedSize))
	b, err := proto.MarshalOptions{}.MarshalAppend(buffer, a.Message)
	a.Message = nil // otherwise the message would stay in memory as long as the buffer
	if err != nil || a.conn == nil {
		a.release()
		return mem.BufferSlice{mem.SliceBuffer(b)}, err
	}
	if surplus := a.held - int64(cap(b)); surplus > 0 {
		a.memory.Release(a.quotaKey, surplus)
		a.held -= surplus
	}
	a.stop = context.AfterFunc(a.conn, a.release) // gRPC does not free the unsent buffers of a closed connection
	return mem.BufferSlice{mem.NewBuffer(&b, a)}, nil
}

// trackedSize is the smallest capacity of a buffer that gRPC returns to its pool. It never reports
// that a smaller one is free.
const trackedSize = 1<<10 + 1

// Get implements [mem.BufferPool]. It is never called.
func (a *trackedResponse) Get(n int) *[]byte {
	b := make([]byte, n)
	return &b
}

// Put implements [mem.BufferPool].
func (a *trackedResponse) Put(*[]byte) {
	a.stop()
	a.release()
}

type connKey struct{}

// conn holds a context that ends when a gRPC connection is closed.
type conn struct {
	ctx context.Context
	end context.CancelFunc
}

// TagConn implements [stats.Handler].
func (o observer) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	c := &conn{}
	c.ctx, c.end = context.WithCancel(context.Background())
	return context.WithValue(ctx, connKey{}, c)
}

// HandleConn implements [stats.Handler].
func (o observer) HandleConn(ctx context.Context, s stats.ConnStats) {
	if _, over := s.(*stats.ConnEnd); over {
		ctx.Value(connKey{}).(*conn).end()
	}
}

// registrar wraps each unary handler of a service, so that a call that was denied memory fails before
// its request is read.
type registrar struct{ *grpc.Server }

// RegisterService implements [grpc.ServiceRegistrar].
func (r registrar) RegisterService(desc *grpc.ServiceDesc, service any) {
	d := *desc
	d.Methods = slices.Clone(d.Methods)
	for i := range d.Methods {
		handle := d.Methods[i].Handler
		d.Methods[i].Handler = func(srv any, ctx context.Context, read func(any) error, unary grpc.UnaryServerInterceptor) (any, error) {
			if err := callOf(ctx).start(ctx); err != nil {
				return nil, err
			}
			return handle(srv, ctx, read, unary)
		}
	}
	r.Server.RegisterService(&d, service)
}
