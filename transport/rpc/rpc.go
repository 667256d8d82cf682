// Package rpc is the gRPC gateway. It serves parley.v1, and helloworld.Chat, which is the service of
// the original exercise.
//
// After a transient failure, the gateway retries until the call's deadline. A call that fails ends
// with a status whose ErrorInfo has a [parley.Reason] and the name of its [parley.Code].
package rpc

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/parley-chat/parley/api/helloworld"
	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
)

// Config configures a [Gateway].
type Config struct {
	// Service returns the service for anonymous clients at an address. Required.
	Service func(address string) parley.Service
	// Login returns the service for a client's credentials; nil: no logins.
	Login parley.Login
	// SSOLogins runs the steps of an SSO login; nil: it is off.
	SSOLogins SSOLogins
	// NodeID is the name of this node. Each call returns it to the client. Required.
	NodeID string
	// Leadership returns the leader, for hints to clients and for the health service.
	// nil: there are no hints, and the node is always healthy.
	Leadership parley.Leadership
	// Generation returns the generation of the node's data; nil: it is 0.
	Generation func() uint64
	// HandshakeTimeout is how long the exchange of HTTP/2 settings may take; default 5 s.
	HandshakeTimeout time.Duration
	// CommandTimeout is how long a call without a deadline may take. For a watch, it limits
	// only the arrival of the request. It should be longer than an election; default 5 s.
	// A deadline of the client replaces it, but a call never takes more than a minute.
	CommandTimeout time.Duration
	// IdleTimeout closes a connection that has had no calls for this long. After a third of it
	// without any data, the node sends a keepalive ping. Default 90 s.
	IdleTimeout time.Duration
	// WriteTimeout closes a connection if the client does not answer a keepalive ping within this
	// time; default 10 s.
	WriteTimeout time.Duration
	// MaxFrame is the maximum size of a gRPC message in bytes. Each result of the service must
	// fit; default 128 KiB.
	MaxFrame int
	// MaxStreams is the maximum number of pending calls on one connection, including watches.
	// Further calls wait in the client. Default 128.
	MaxStreams int
	// Memory is the budget for partly received requests, and for responses that clients have not
	// read yet; nil: unlimited.
	Memory *fair.Semaphore
	// Logger receives the gateway's log; nil discards it.
	Logger *slog.Logger
	// Metrics is where the gateway registers its metrics; nil: nowhere.
	Metrics prometheus.Registerer
}

func (c *Config) setDefaults() {
	c.HandshakeTimeout = cmp.Or(c.HandshakeTimeout, 5*time.Second)
	c.CommandTimeout = cmp.Or(c.CommandTimeout, transport.DefaultCommandTimeout)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 90*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 10*time.Second)
	c.MaxFrame = cmp.Or(c.MaxFrame, 128<<10)
	c.MaxStreams = cmp.Or(c.MaxStreams, 128)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
}

// Gateway serves gRPC connections. [Gateway.Close] ends all its goroutines.
//
// A client that does not read delays only its own calls. Its messages wait in the mailbox.
type Gateway struct {
	cfg      Config
	log      *slog.Logger
	metrics  metrics
	watches  transport.Watches
	callers  *callers
	server   *grpc.Server
	health   *health.Server
	conns    *transport.Listener
	draining context.Context
	drain    context.CancelFunc // cancels draining: watches end, and no new call starts
	running  sync.WaitGroup
	// keepsWatches is canceled, and replaced by a new context, whenever clients should leave this node.
	keepsWatches atomic.Pointer[cancelable]
}

// minPing is the shortest interval at which a client may send keepalive pings.
const minPing = 5 * time.Second

// New returns a gateway. The caller must close it.
func New(cfg Config) *Gateway {
	cfg.setDefaults()
	g := &Gateway{
		cfg: cfg, log: cfg.Logger, metrics: newMetrics(cfg.Metrics), watches: transport.Watches{Log: cfg.Logger},
		health: health.NewServer(), conns: transport.NewListener(),
	}
	g.callers = &callers{g: g, all: make(map[any]*caller)}
	g.draining, g.drain = context.WithCancel(context.Background())
	g.keepsWatches.Store(newCancelable())
	g.server = grpc.NewServer(
		grpc.MaxRecvMsgSize(cfg.MaxFrame), grpc.MaxSendMsgSize(cfg.MaxFrame),
		grpc.MaxHeaderListSize(16<<10), grpc.MaxConcurrentStreams(uint32(cfg.MaxStreams)),
		grpc.ReadBufferSize(16<<10),
		// Fixed flow-control windows. With dynamic ones, a client could grow that of each call to 16 MiB.
		grpc.StaticStreamWindowSize(64<<10), grpc.StaticConnWindowSize(1<<20),
		grpc.ConnectionTimeout(cfg.HandshakeTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle: cfg.IdleTimeout, Time: max(cfg.IdleTimeout/3, time.Second), Timeout: cfg.WriteTimeout,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPing, PermitWithoutStream: true}),
		grpc.ForceServerCodecV2(newCodec()),
		grpc.InTapHandle(g.begin), grpc.StatsHandler(observer{g}),
		grpc.ChainUnaryInterceptor(g.unary), grpc.ChainStreamInterceptor(g.stream),
		grpc.WaitForHandlers(true),
	)
	services := registrar{g.server}
	parleyv1.RegisterChatServiceServer(services, &chat{g: g})
	helloworld.RegisterChatServer(services, &legacy{g: g, cursors: make(map[parley.Incarnation]*listenCursor)})
	healthpb.RegisterHealthServer(services, healthChecks{g.health})
	reflection.Register(g.server)
	g.run()
	return g
}

// healthChecks is gRPC's health service without its Watch method, of which anonymous clients could open any
// number. A gRPC client that finds Watch unimplemented treats the node as healthy.
type healthChecks struct{ *health.Server }

func (healthChecks) Watch(*healthpb.HealthCheckRequest, grpc.ServerStreamingServer[healthpb.HealthCheckResponse]) error {
	return newStatus(parley.CodeUnsupported, "this node answers only Check")
}

// run starts the goroutines of the gateway.
func (g *Gateway) run() {
	g.running.Go(func() {
		if err := g.server.Serve(g.conns); err != nil && g.draining.Err() == nil {
			g.log.Error("gRPC server failed", "error", err)
		}
	})
	g.running.Go(func() {
		<-g.draining.Done()
		g.health.Shutdown()
		g.server.GracefulStop()
	})
	g.running.Go(g.updateHealth)
}

// Protocol describes gRPC to a [transport.Server], which recognizes it by the HTTP/2 preface.
func (g *Gateway) Protocol() transport.Protocol {
	return transport.Protocol{Name: "grpc", First: "PRI * HTTP/2.0", Handle: g.handle}
}

// handle gives a connection to the gRPC server and waits until it is closed. When ctx
// ends, all connections of the gateway finish their calls, and it accepts no more.
func (g *Gateway) handle(ctx context.Context, nc net.Conn) {
	stop := context.AfterFunc(ctx, g.drain)
	defer stop()
	g.metrics.connections.Inc()
	g.conns.Serve(newSmallFrameLimiter(nc))
}

// Drain ends all watches, and refuses new connections.
func (g *Gateway) Drain() { g.drain() }

// Close waits until pending calls have finished or their connections are closed. No call
// begins after that.
func (g *Gateway) Close() {
	g.drain()
	g.running.Wait()
}

// cancelable is a context together with its cancel function.
type cancelable struct {
	context.Context
	end context.CancelCauseFunc
}

func newCancelable() *cancelable {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &cancelable{ctx, cancel}
}

// updateHealth keeps the health service current: a node is healthy while it knows the leader and is not
// sick. If it is sick, or the leader is missing for long, it also ends all watches, so that their clients
// try another node. It does not refuse new ones, because some clients know only one address.
func (g *Gateway) updateHealth() {
	services := []string{"", parleyv1.ChatService_ServiceDesc.ServiceName, helloworld.Chat_ServiceDesc.ServiceName}
	for {
		state := healthpb.HealthCheckResponse_SERVING
		var changed <-chan struct{}
		if g.cfg.Leadership != nil {
			var leader parley.Leader
			leader, changed = g.cfg.Leadership()
			if leader.ID == "" || leader.Sick > 0 {
				state = healthpb.HealthCheckResponse_NOT_SERVING
			}
			switch {
			case leader.Missing > 0:
				g.keepsWatches.Swap(newCancelable()).end(errNoLeader)
			case leader.Sick > 0:
				g.keepsWatches.Swap(newCancelable()).end(errSick)
			}
		}
		for _, name := range services {
			g.health.SetServingStatus(name, state)
		}
		select {
		case <-changed:
		case <-g.draining.Done():
			return
		}
	}
}

var (
	errTimeout  = errors.New("the call took too long")
	errDraining = errors.New("this node is shutting down")
	errNoLeader = errors.New("this node has found no leader for some seconds: use another node")
	errSick     = errors.New("this node is much slower than the others: use another node")
)
