package server

import (
	"context"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/classic"
	"github.com/parley-chat/parley/transport/framed"
	"github.com/parley-chat/parley/transport/irc"
	"github.com/parley-chat/parley/transport/rpc"
	"github.com/parley-chat/parley/transport/web"
	"github.com/parley-chat/parley/wire/mux"
)

// socketBuffer is the size of the kernel's send buffer for each client connection. Left alone, the
// kernel would grow it to megabytes for a slow reader.
const socketBuffer = 128 << 10

// killFunc returns the function behind the web client's kill button in 'parley dev', or nil if the
// button is disabled.
func (v *server) killFunc() func() {
	if !v.settings.KillButton {
		return nil
	}
	return func() {
		v.log.Warn("killed from the web client")
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // a process may always signal itself
	}
}

// serveClients starts the gateways on the client port ln and on the IRC ports.
func (v *server) serveClients(ln net.Listener, ircListeners []net.Listener) {
	b := v.budget
	service, login := b.Service(v.auth.Anonymous), b.Login(v.auth.Login)
	calls := rpc.New(rpc.Config{
		Service: service, Login: login, NodeID: v.settings.Node.Name, Leadership: v.node.Leadership,
		CommandTimeout: v.settings.CommandTimeout, IdleTimeout: v.settings.IdleTimeout, MaxFrame: v.settings.maxFrame(),
		Generation: v.node.Generation, Memory: b.Memory, Logger: v.log, Metrics: v.reg,
		SSOLogins: v.auth.SSOLogins(v.redirectURIs),
	})
	pages := web.New(web.Config{
		Calls: calls, Login: login, Cluster: v.node, Nodes: v.clientAddresses, Origins: v.settings.webOrigins(),
		IdleTimeout: v.settings.IdleTimeout, MaxFrame: v.settings.maxFrame(), Logger: v.log, Kill: v.killFunc(),
		MaxBody: int(v.settings.Node.Limits.BodyBytes), Memory: b.Memory,
		Address: v.settings.Node.ClientAddr, Failover: v.node, Metrics: v.reg,
	})
	frames := framed.New(v.settings.Node.Name, mux.ServerConfig{
		Service: v.auth.Anonymous, Login: v.auth.Login, Leadership: v.node.Leadership,
		IdleTimeout: v.settings.IdleTimeout, MaxFrame: v.settings.maxFrame(),
		Commands: b.Commands, Queries: b.Queries, Suspended: b.Suspended, Memory: b.Memory, Logger: v.log,
	})
	frames.Generation = v.node.Generation
	frames.Distance = v.node.Distance
	listener := transport.New(transport.Config{
		// All protocols that share the client port. The first bytes of a connection select one.
		Protocols: append(pages.Protocols(),
			calls.Protocol(),
			frames.Protocol(),
			classic.New(classic.Config{ // must be last: it is the fallback for all other connections
				Service: service, Login: login,
				CommandTimeout: v.settings.CommandTimeout, IdleTimeout: v.settings.IdleTimeout,
				Memory: b.Memory, Logger: v.log, Metrics: v.reg,
			}).Protocol(),
		),
		MaxConns: effectiveMaxConns(v.settings.MaxConns, b.MaxConns, v.log), TrustedProxies: v.settings.TrustedProxies,
		SocketBuffer: socketBuffer, Memory: b.Memory, DrainTimeout: v.settings.DrainTimeout / 2,
		Logger: v.log, Metrics: v.reg,
	})
	ctx, cancel := context.WithCancel(context.Background())
	v.drainClients = cancel
	v.clientsClosed = make(chan struct{})
	ircProtocol := v.irc.Protocol()
	var others sync.WaitGroup
	for _, ircListener := range ircListeners {
		others.Go(func() {
			if err := listener.ServeOnly(ctx, ircListener, &ircProtocol); err != nil {
				v.log.Error("the IRC listener has failed, other clients are still served",
					"address", ircListener.Addr(), "error", err)
			}
		})
	}
	go func() {
		defer close(v.clientsClosed)
		v.clientsErr = listener.Serve(ctx, ln)
		cancel()
		others.Wait()
		pages.Close()
		calls.Close()
	}()
}

// callIRC is the peer RPC method with which the IRC gateways of different nodes talk to each other.
const callIRC = "irc"

// newIRC makes the gateway for IRC, which is connected with those of the other nodes.
func (v *server) newIRC() *irc.Gateway {
	return irc.New(irc.Config{
		Node: v.settings.Node.Name, Version: BuildVersion().Version,
		Service: v.budget.Service(v.auth.Anonymous), Login: v.budget.Login(v.auth.Login),
		CommandTimeout: v.settings.CommandTimeout, IdleTimeout: v.settings.IdleTimeout, Memory: v.budget.Memory, Logger: v.log,
		Leadership: v.node.Leadership, WebURL: v.webClientURL(), Origins: v.allOrigins,
		Nodes: func() []string {
			names := maps.Clone(v.settings.Peers)
			for _, n := range v.node.Nodes() {
				names[n.ID] = n.Peer
			}
			return slices.Collect(maps.Keys(names))
		},
		Call: func(ctx context.Context, node string, body []byte) ([]byte, error) {
			return v.peers.Peer(node).Call(ctx, callIRC, body)
		},
	})
}

// webClientURL returns the origin with which links to the web client begin.
func (v *server) webClientURL() string {
	if origins := v.settings.webOrigins(); len(origins) > 0 {
		return origins[0]
	}
	return v.settings.scheme() + v.settings.Node.ClientAddr
}

// allOrigins returns the origins at which clients reach this node or another one.
func (v *server) allOrigins() []string {
	origins := v.settings.webOrigins()
	for _, address := range append(v.clientAddresses(), v.settings.Node.ClientAddr) {
		origins = append(origins, v.settings.scheme()+address)
	}
	return origins
}

// webOrigins returns the origins of the web client in addition to the nodes' own addresses: those
// of --web-origin, and then the domain.
func (s *Settings) webOrigins() []string {
	origins := slices.Clone(s.WebOrigins)
	if s.Domain == "" {
		return origins
	}
	if _, port, _ := net.SplitHostPort(s.Node.ClientAddr); port != "443" {
		origins = append(origins, s.scheme()+net.JoinHostPort(s.Domain, port))
	}
	return append(origins, "https://"+s.Domain)
}

// scheme returns how the URLs of the client port begin.
func (s *Settings) scheme() string {
	if s.ClientPlaintext {
		return "http://"
	}
	return "https://"
}

// handleCall answers a call from another node.
func (v *server) handleCall(ctx context.Context, from, method string, body []byte) ([]byte, error) {
	switch method {
	case callIRC:
		return v.irc.HandleCall(from, body)
	case callCertificateReport, callCertificateChange:
		return v.handleCertificateCall(ctx, method, body)
	}
	return v.node.HandleCall(ctx, from, method, body)
}

// clientAddresses returns where clients reach the nodes.
func (v *server) clientAddresses() (addresses []string) {
	for _, n := range v.node.Nodes() {
		addresses = append(addresses, n.Client)
	}
	return addresses
}
