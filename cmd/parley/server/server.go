// Package server runs a complete node: the listeners, the gateways for clients, the ops endpoints,
// the admin API, and certificate reloading. Start with [Run].
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/cmd/parley/server/acme"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/auth"
	"github.com/parley-chat/parley/transport/irc"
	"github.com/parley-chat/parley/transport/peer"
)

// network adapts the peer network to the interface that the node needs.
type network struct{ *peer.Network }

var _ node.Network = network{}

func (n network) Transport() raft.Transport  { return n.Network.Transport() }
func (n network) Peer(name string) node.Peer { return n.Network.Peer(name) }

// server is a running node with everything that belongs to it.
//
//	clients ── gateways ─┐
//	                    node ── peer network ── other nodes
//	operators ───── ops ─┘
type server struct {
	settings Settings
	log      *slog.Logger
	reg      *prometheus.Registry

	ops   *ops
	peers *peer.Network
	node  *node.Node
	auth  *auth.Authorizer // gives each client the service that it may use

	clientCert       *certs.Source // what clients get; nil if no port for clients uses TLS
	stored           atomic.Pointer[storedCertificate]
	responder        *acme.Responder
	clientCertLoaded atomic.Bool // node and clientCert are set

	budget *transport.Budget // quotas that all gateways share
	irc    *irc.Gateway

	admin *adminServer

	drainClients  context.CancelFunc // starts a graceful shutdown of all client connections
	clientsClosed chan struct{}      // closed when no client connection is left
	clientsErr    error              // why the client listener ended; valid after clientsClosed
}

// Run runs a node until ctx ends or the node fails. Call it once in a process, because
// gRPC has only one logger.
func Run(ctx context.Context, log *slog.Logger, s Settings) error {
	log = log.With("node", s.Node.Name)
	redirectGRPCLog(log)
	reg := newRegistry()
	srv := &server{settings: s, log: log, reg: reg, responder: acme.NewResponder()}
	srv.stored.Store(new(storedCertificate))
	running, stopped := context.WithCancel(ctx)
	defer stopped()
	go srv.reloadCertificate(running)
	if err := srv.start(ctx); err != nil { // the process is about to exit, so there is no cleanup
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return nil // stopped while it started
		}
		return err
	}
	var certificateWork sync.WaitGroup
	certificateWork.Go(func() { srv.followCertificate(running) })
	certificateWork.Go(func() { srv.orderCertificates(running) })
	go tuneGC(running)
	go srv.notifySystemd(running)
	log.Info("serving", "version", BuildVersion().Version,
		"clients", s.ClientListen, "peers", s.PeerListen, "ops", srv.ops.ln.Addr().String())
	clientsClosed := srv.clientsClosed
	for {
		select {
		case <-ctx.Done():
			certificateWork.Wait() // the file may be written only while the data directory is locked
			return srv.stop()
		case <-srv.node.Done():
			// Fail-stop: skip the graceful shutdown. The data cannot be trusted, and clients fail
			// over sooner if this process exits at once.
			if err := srv.node.Err(); err != nil {
				return fmt.Errorf("node %s: %w", s.Node.Name, err)
			}
			return errors.New("the node stopped without an error")
		case <-clientsClosed:
			if !srv.ops.drained.Load() {
				return fmt.Errorf("client listener: %w", srv.clientsErr)
			}
			clientsClosed = nil // a drained node runs without clients, and this channel stays closed
		}
	}
}

// start opens the listeners and the node. It serves clients only once the node is open.
func (v *server) start(ctx context.Context) (err error) {
	s := v.settings
	if v.ops, err = listenOps(s.OpsListen, v.reg, v.log); err != nil {
		return err
	}
	clients, err := v.listenClients()
	if err != nil {
		return err
	}
	ircListeners, err := v.listenIRC()
	if err != nil {
		return err
	}
	if v.peers, err = peer.Listen(peer.Config{
		Name: s.Node.Name, Listen: s.PeerListen, Addrs: s.Peers, MaxFrame: s.maxPeerFrame(), Logger: v.log,
	}); err != nil {
		return err
	}
	v.manageBallast()
	if v.node, err = node.Open(ctx, v.nodeConfig()); err != nil {
		return err
	}
	v.manageBallast() // again, because a new node's directory exists only now
	if err := v.loadClientCert(); err != nil {
		return fmt.Errorf("certificate for clients: %w", err)
	}
	v.auth = auth.New(auth.Config{
		Cluster: v.node, Node: v.settings.Node.Name, Logger: v.log, Metrics: v.reg,
	})
	v.budget = transport.NewBudget(v.node.Leadership)
	v.budget.HasRelay = v.node.HasRelay
	v.irc = v.newIRC()
	v.peers.Serve(peer.Handler{
		Service: v.node.Local(), Call: v.handleCall, Files: v.node.HandleFiles,
		JoinSecret: v.node.JoinSecret, Join: v.node.HandleJoin,
		Generation: v.node.Generation, CheckGeneration: v.node.CheckGeneration,
	})
	var n opsNode = v.node
	v.ops.node.Store(&n)
	v.serveClients(clients, ircListeners)
	if err := v.listenAdmin(); err != nil {
		return fmt.Errorf("admin listener: %w", err)
	}
	return nil
}

// stop transfers leadership, lets clients finish their commands, and then closes
// everything else.
func (v *server) stop() error {
	v.log.Info("stopping")
	v.ops.stopping.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), v.settings.DrainTimeout)
	defer cancel()
	// Each step gets only a part of the time, because each can block without a majority: the
	// transfer if all nodes stop at once, and then pending logins and admin actions.
	transfer, end := context.WithTimeout(ctx, v.settings.DrainTimeout/4)
	_ = v.node.Transfer(transfer) // Shutdown tries again, and logs an error
	end()
	v.drainClients()
	select {
	case <-v.clientsClosed:
	case <-time.After(v.settings.DrainTimeout / 2):
	}
	admin, end := context.WithTimeout(ctx, v.settings.DrainTimeout/10)
	v.admin.close(admin)
	end()
	err := errors.Join(v.node.Shutdown(ctx), v.node.Err())
	v.peers.Close()
	v.ops.close(ctx)
	if err != nil {
		return fmt.Errorf("node %s: %w", v.settings.Node.Name, err)
	}
	v.log.Info("stopped")
	return nil
}

// listenClients opens the client port, with TLS unless plain text is allowed.
func (v *server) listenClients() (net.Listener, error) {
	ln, err := transport.Listen(v.settings.ClientListen)
	if err != nil {
		return nil, fmt.Errorf("client listener: %w", err)
	}
	if v.settings.ClientPlaintext {
		warnPlaintext(v.log, v.settings.ClientListen)
		return ln, nil
	}
	cfg := v.clientTLS()
	cfg.GetConfigForClient = v.responder.ConfigForClient
	// gRPC clients require h2. Browsers and curl know both, and take the first.
	cfg.NextProtos = []string{"http/1.1", "h2"}
	return transport.NewTLSListener(ln, cfg), nil
}

// listenIRC opens the ports for IRC, if there are any.
func (v *server) listenIRC() (all []net.Listener, err error) {
	for _, port := range []struct {
		addr string
		tls  bool
	}{{v.settings.IRCListen, false}, {v.settings.IRCTLSListen, true}} {
		if port.addr == "" {
			continue
		}
		ln, err := transport.Listen(port.addr)
		if err != nil {
			return nil, fmt.Errorf("IRC listener: %w", err)
		}
		if port.tls {
			ln = transport.NewTLSListener(ln, v.clientTLS())
		} else {
			warnPlaintext(v.log, port.addr)
		}
		all = append(all, ln)
	}
	return all, nil
}

func (v *server) nodeConfig() node.Config {
	cfg := v.settings.Node
	cfg.PeerAddr = v.settings.Peers[cfg.Name]
	cfg.Members = slices.Sorted(maps.Keys(v.settings.Peers))
	cfg.JoinSecret = v.settings.JoinSecret
	cfg.JoinSettings = map[string]string{settingDomain: v.settings.Domain, settingACME: v.settings.ACME}
	cfg.Network = network{v.peers}
	cfg.Warnings = func() []string { return slices.Concat(v.certificateWarnings(), v.peers.Warnings()) }
	cfg.Public = slices.ContainsFunc([]string{v.settings.ClientListen, v.settings.IRCListen, v.settings.IRCTLSListen}, isPublic)
	cfg.StartClosed = !v.settings.Open
	cfg.WebURL = v.webClientURL()
	cfg.BinaryVersion = BuildVersion().Version
	cfg.Logger = v.log
	cfg.Metrics = v.reg
	return cfg
}
