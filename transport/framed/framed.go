// Package framed is the gateway for the framed protocol, which the client library speaks.
//
// The client begins with a hello. The gateway accepts it, refuses it, or redirects the
// client to the leader. After that, package mux serves the connection.
package framed

import (
	"context"
	"net"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
	"github.com/parley-chat/parley/wire/mux"
)

// Gateway serves framed connections.
type Gateway struct {
	// Generation returns the generation of the node's data. If it is nil, the generation is 0.
	Generation func() uint64
	// Distance returns the round trip to a node that is far away, and 0 for any other. It may be nil.
	Distance func(node string) time.Duration

	nodeID  string
	cfg     mux.ServerConfig
	buffers wire.Buffers
	follow  *mux.Server // for clients that follow the leader
	stay    *mux.Server // for clients that stay on this node
}

// New returns the gateway of a node. If cfg has no Leadership, clients are never redirected.
func New(nodeID string, cfg mux.ServerConfig) *Gateway {
	g := &Gateway{nodeID: nodeID, follow: mux.NewServer(cfg)}
	g.cfg = g.follow.Config()
	if leadership := cfg.Leadership; leadership != nil {
		cfg.Leadership = func() (parley.Leader, <-chan struct{}) {
			leader, changed := leadership()
			return parley.Leader{Missing: leader.Missing, Sick: leader.Sick}, changed
		}
	}
	g.stay = mux.NewServer(cfg)
	return g
}

// Protocol is what a [transport.Server] needs to serve framed clients.
func (g *Gateway) Protocol() transport.Protocol {
	return transport.Protocol{Name: "framed", First: wire.CommandHello + "\x00", Handle: g.handle}
}

func (g *Gateway) handle(ctx context.Context, nc net.Conn) {
	in := wire.NewInput(nc, &g.buffers)
	server, err := g.answerHello(ctx, nc, in)
	if err != nil {
		g.cfg.Logger.Debug("no framed connection", "client", transport.SourceOf(nc.RemoteAddr()), "error", err)
		wire.HangUp(nc)
		return
	}
	key := transport.SourceOf(nc.RemoteAddr()).QuotaKey()
	_ = server.Serve(ctx, nc, in, key) // it logs why the connection has ended
}

// answerHello reads the client's hello and answers it. It returns the server for the rest of the
// connection, or an error if the client was refused or redirected.
func (g *Gateway) answerHello(ctx context.Context, nc net.Conn, in *wire.Input) (*mux.Server, error) {
	nc.SetReadDeadline(time.Now().Add(g.cfg.IdleTimeout))
	stop := context.AfterFunc(ctx, func() { nc.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	frame, err := in.Peek(wire.ClassicFrame)
	if err != nil {
		return nil, err
	}
	hello, _ := wire.ParseClassic(frame) // ParseHello refuses a malformed frame
	_, _ = in.Discard(len(frame))        // it has just been peeked
	server, answer, refusal := g.accept(hello)
	nc.SetWriteDeadline(time.Now().Add(g.cfg.WriteTimeout))
	if _, err := nc.Write(answer); err != nil {
		return nil, err
	}
	nc.SetWriteDeadline(time.Time{})
	return server, refusal
}
