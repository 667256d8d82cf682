// Package web is the gateway for HTTP/1.1. It serves the chat page, parley.v1 as JSON, a
// WebSocket with new messages, files, webhooks, and Slack's methods for bots.
//
// [rpc.Gateway] makes the calls, so JSON and gRPC have the same methods, limits and errors.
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

	"google.golang.org/grpc/peer"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/rpc"
)

// Config configures a [Gateway].
type Config struct {
	// Calls makes the calls of parley.v1. Required.
	Calls *rpc.Gateway
	// Login is for webhooks and files. Required.
	Login parley.Login
	// Nodes returns the client addresses of all nodes. Required.
	Nodes func() []string
	// Origins are further addresses of the page, such as https://chat.example.org. They are
	// for proxies.
	Origins []string
	// Kill ends this process as a crash does. Clients on this machine can call it. nil: nobody can.
	Kill func()
	// RequestTimeout is how long the header of a request may take, and then its body; default 5 s.
	RequestTimeout time.Duration
	// IdleTimeout closes a connection that has had no requests for this time. After a third of
	// it, the node probes the client of a WebSocket. Default 90 s.
	IdleTimeout time.Duration
	// WriteTimeout closes a connection if the client does not read for this time; default 10 s.
	WriteTimeout time.Duration
	// MaxFrame is the maximum size of a request in bytes; default 128 KiB.
	MaxFrame int
	// MaxBody is the maximum size of a message's text in bytes. Longer posts of programs are cut. Default 64 KiB.
	MaxBody int
	// Memory is for files and the posts of programs; see [transport.Budget]. nil: no limit.
	Memory *fair.Semaphore
	// Logger; nil: none.
	Logger *slog.Logger
}

// Gateway serves HTTP/1.1 connections. [Gateway.Close] ends all its goroutines.
type Gateway struct {
	cfg     Config
	server  *http.Server
	conns   *transport.Listener
	running sync.WaitGroup
	drain   func()

	encodings transport.Encodings

	smallPosts, largePosts *fair.Semaphore // one of each is parsed at a time, so that Raft has a processor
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
	g.smallPosts, g.largePosts = fair.NewSemaphore(1, "posts"), fair.NewSemaphore(1, "large posts")
	mux := http.NewServeMux()
	mux.HandleFunc("POST /parley.v1.ChatService/{method}", g.serveCall)
	mux.HandleFunc("GET /watch", g.serveWatch)
	mux.HandleFunc("POST /hooks/{token}", g.serveHook)
	mux.HandleFunc("POST /hooks/{token}/", g.serveHook) // some senders add a path
	mux.HandleFunc("POST /api/{method}", g.serveBot)
	mux.HandleFunc("POST /files", g.withFiles(uploadMemory, g.upload))
	mux.HandleFunc("GET /files/{conversation}/{message}", g.withFiles(downloadMemory, g.download))
	if cfg.Kill != nil {
		mux.HandleFunc("GET /kill", g.serveKill)
		mux.HandleFunc("POST /kill", g.serveKill)
	}
	mux.Handle("GET /", newPage(g))
	g.server = &http.Server{
		Handler: g.guard(mux), MaxHeaderBytes: maxHeader,
		ReadHeaderTimeout: cfg.RequestTimeout, IdleTimeout: cfg.IdleTimeout,
		ConnContext: connContext, ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelError),
	}
	g.running.Go(func() { g.server.Serve(g.conns) }) //nolint:errcheck // it ends with the gateway
	g.drain = sync.OnceFunc(func() {
		cfg.Calls.Drain()
		g.running.Go(func() { g.server.Shutdown(context.Background()) }) //nolint:errcheck // the listener cannot fail
	})
	return g
}

// serveKill lets people who try Parley see what happens when a node dies. A GET tells that they
// can. A client on this machine has the address at which it reaches the node.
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

// Protocols are what a [transport.Server] needs to serve HTTP/1.1 clients.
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
}

// withSource returns a request whose context says who has made it. Browsers of several people can share
// a connection of a proxy.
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
