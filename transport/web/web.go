// Package web is the HTTP/1.1 gateway. It serves the web client, parley.v1 as JSON, a WebSocket with
// new messages, files, webhooks, and Slack's API for bots.
//
// [rpc.Gateway] runs the calls, so JSON and gRPC have the same methods, limits and errors.
package web

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/peer"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/rpc"
)

// Config configures a [Gateway].
type Config struct {
	// Calls runs the methods of parley.v1. Required.
	Calls *rpc.Gateway
	// Login authenticates webhooks, bots and file transfers. Required.
	Login parley.Login
	// Cluster answers the one [parley.Status] query that all keep-alives share. It must need no login,
	// whatever the policy says. Required.
	Cluster parley.Service
	// Nodes returns the client addresses of all nodes. Required.
	Nodes func() []string
	// Address is the client address that this node advertises. It is required with Failover.
	Address string
	// Failover lets the gateway redirect posts that this node cannot store. If it is nil, none is redirected.
	Failover Failover
	// Origins are further origins of the web client, such as https://chat.example.org behind a proxy.
	Origins []string
	// Kill ends this process like a crash, for demonstrations. If it is not nil, clients on this
	// machine can trigger it at /kill.
	Kill func()
	// RequestTimeout is how long the header of a request may take, and then its body. The post of a
	// webhook or bot has this time for each 40 KiB. Default 5 s.
	RequestTimeout time.Duration
	// IdleTimeout closes a connection that has had no requests for this long. Watches send a keepalive
	// every third of it. Default 90 s.
	IdleTimeout time.Duration
	// WriteTimeout closes a connection if the client does not read for this time; default 10 s.
	WriteTimeout time.Duration
	// MaxFrame is the maximum size of a request in bytes; default 128 KiB.
	MaxFrame int
	// MaxBody is the maximum size of a message's text in bytes. Longer posts of webhooks and bots are
	// truncated. Default 64 KiB.
	MaxBody int
	// Memory is the budget for file transfers and posts; see [transport.Budget]. nil: no limit.
	Memory *fair.Semaphore
	// Logger receives the gateway's log; nil discards it.
	Logger *slog.Logger
	// Metrics is where the gateway registers its metrics; nil: nowhere.
	Metrics prometheus.Registerer
}

// Gateway serves HTTP/1.1 connections. [Gateway.Close] ends all its goroutines.
type Gateway struct {
	cfg     Config
	server  *http.Server
	conns   *transport.Listener
	running sync.WaitGroup
	drain   func()

	encodings  transport.Encodings
	keepAlives keepAlives

	// Only one small and one large post are parsed at a time, which leaves processor time for Raft.
	smallPosts, largePosts *fair.Semaphore

	unreachablePosts prometheus.Counter
}

// maxHeader is the maximum size of a request's header. net/http adds 4 KiB.
const maxHeader = 12 << 10

// New returns a gateway. The caller must close it.
func New(cfg Config) *Gateway {
	cfg.RequestTimeout = cmp.Or(cfg.RequestTimeout, 5*time.Second)
	cfg.IdleTimeout = cmp.Or(cfg.IdleTimeout, 90*time.Second)
	cfg.WriteTimeout = cmp.Or(cfg.WriteTimeout, 10*time.Second)
	cfg.MaxFrame = cmp.Or(cfg.MaxFrame, 128<<10)
	cfg.MaxBody = cmp.Or(cfg.MaxBody, 64<<10)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	g := &Gateway{cfg: cfg, conns: transport.NewListener()}
	g.keepAlives.digest = g.nodesDigest
	g.smallPosts, g.largePosts = fair.NewSemaphore(1, "posts"), fair.NewSemaphore(1, "large posts")
	g.unreachablePosts = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "parley_webhook_posts_unreachable_total", Help: "Posts with an alert that should page, but notifies no working device.",
	})
	if cfg.Metrics != nil {
		cfg.Metrics.MustRegister(g.unreachablePosts)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /parley.v1.ChatService/{method}", g.serveCall)
	mux.HandleFunc("GET /watch", g.serveWatch)
	for _, method := range []string{"POST", "PUT"} {
		mux.HandleFunc(method+" /hooks/{token}", g.serveHook)
		mux.HandleFunc(method+" /hooks/{token}/", g.serveHook) // some senders add a path
		mux.HandleFunc(method+" /hooks/{$}", g.serveHook)      // to refuse it in a form that senders notice
	}
	mux.HandleFunc("GET /hooks/", g.refuseHookGet)
	mux.HandleFunc("POST "+confirmPath+"{secret}", g.serveConfirm)
	mux.HandleFunc("POST /api/{method}", g.serveBot)
	mux.HandleFunc("GET /api/"+methodGetUploadURL, g.serveBot)
	mux.HandleFunc("POST "+botUploadPath+"{file}", g.serveBotUpload)
	mux.HandleFunc("POST /files", g.withFiles(uploadMemory, g.upload))
	mux.HandleFunc("GET /files/{conversation}/{message}", g.withFiles(downloadMemory, g.download))
	if cfg.Kill != nil {
		mux.HandleFunc("GET /kill", g.serveKill)
		mux.HandleFunc("POST /kill", g.serveKill)
	}
	mux.HandleFunc("GET "+assetsPrefix+"{version}/{name}", g.serveAsset)
	mux.HandleFunc("GET /", g.servePage)
	g.server = &http.Server{
		Handler: g.guard(mux), MaxHeaderBytes: maxHeader,
		ReadHeaderTimeout: cfg.RequestTimeout, IdleTimeout: cfg.IdleTimeout,
		ConnContext: connContext, ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelError),
	}
	g.running.Go(func() { _ = g.server.Serve(g.conns) }) // it ends with the gateway
	g.drain = sync.OnceFunc(func() {
		cfg.Calls.Drain()
		g.running.Go(func() { _ = g.server.Shutdown(context.Background()) }) // the listener cannot fail
	})
	return g
}

// serveKill crashes the node on POST, so that people who try Parley can watch a failover. A GET only
// tells that this is possible. Only clients on this machine are served: those whose address is the
// one at which they reach the node.
func (g *Gateway) serveKill(w http.ResponseWriter, r *http.Request) {
	client, _, _ := net.SplitHostPort(r.RemoteAddr)
	node, _, _ := net.SplitHostPort(r.Context().Value(http.LocalAddrContextKey).(net.Addr).String())
	switch {
	case client != node || rpc.SourceOf(r.Context()).Proxied():
		http.NotFound(w, r)
	case r.Method == http.MethodPost:
		g.cfg.Kill()
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

// Protocols describes HTTP/1.1 to a [transport.Server], which recognizes it by the request method.
func (g *Gateway) Protocols() (all []transport.Protocol) {
	for _, method := range []string{"GET", "HEAD", "POST", "OPTIONS", "PUT", "PATCH", "DELETE"} {
		all = append(all, transport.Protocol{Name: "http", First: method + " ", Handle: g.handle})
	}
	return all
}

// handle gives a connection to the HTTP server and waits until it is closed. When ctx ends, all
// connections of the gateway finish their requests, and it accepts no more.
func (g *Gateway) handle(ctx context.Context, nc net.Conn) {
	stop := context.AfterFunc(ctx, g.drain)
	defer stop()
	g.conns.Serve(nc)
}

// Close waits until pending requests have been answered or their connections are closed.
func (g *Gateway) Close() {
	g.drain()
	g.running.Wait()
	g.keepAlives.running.Wait()
}

// withSource stores the client's address in the request's context. That is done for each request,
// because a proxy can send those of several people over one connection.
func withSource(r *http.Request) *http.Request {
	client := rpc.SourceOf(r.Context()).OfRequest(r.Header.Values("X-Forwarded-For"))
	return r.WithContext(peer.NewContext(r.Context(), &peer.Peer{Addr: client}))
}

type schemeKey struct{}

// connContext adds to the context of a connection what requests need to know: the address of
// the client, and whether it uses http or https.
func connContext(ctx context.Context, nc net.Conn) context.Context {
	ctx = peer.NewContext(ctx, &peer.Peer{Addr: nc.RemoteAddr()})
	for {
		switch c := nc.(type) {
		case *tls.Conn:
			return context.WithValue(ctx, schemeKey{}, "https")
		case interface{ NetConn() net.Conn }:
			nc = c.NetConn()
		default:
			return context.WithValue(ctx, schemeKey{}, "http")
		}
	}
}
