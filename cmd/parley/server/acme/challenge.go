package acme

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	protocol "github.com/mholt/acmez/v3/acme"

	"github.com/parley-chat/parley/api/parley"
)

// Challenge is a TLS-ALPN-01 challenge for one DNS name.
type Challenge struct {
	Name             string `json:"name"`
	KeyAuthorization string `json:"key_authorization"`
}

// Responder answers challenges on a node's client port. It keeps them in memory for twice the time
// that an order may take. It is safe for concurrent use.
type Responder struct {
	// ID is random, so it tells the leader whether a node has restarted and lost its challenges.
	ID string

	mu      sync.Mutex
	answers map[string]answer // by DNS name
}

type answer struct {
	cert    *tls.Certificate
	expires time.Time
}

// NewResponder returns a Responder without challenges.
func NewResponder() *Responder { return &Responder{ID: rand.Text(), answers: make(map[string]answer)} }

// Add stores challenges, in place of earlier ones for the same names.
func (r *Responder) Add(challenges []Challenge) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(r.answers, func(_ string, a answer) bool { return now.After(a.expires) })
	for _, c := range challenges {
		cert, err := acmez.TLSALPN01ChallengeCert(protocol.Challenge{
			Identifier: protocol.Identifier{Type: "dns", Value: c.Name}, KeyAuthorization: c.KeyAuthorization,
		})
		if err != nil {
			return fmt.Errorf("challenge for %s: %w", c.Name, err)
		}
		r.answers[c.Name] = answer{cert, now.Add(2 * orderTimeout)}
	}
	return nil
}

// ConfigForClient is a [tls.Config.GetConfigForClient]. It returns nil for all clients but an
// authority, which offers only the protocol acme-tls/1. The server must close a connection with that
// protocol after the handshake.
func (r *Responder) ConfigForClient(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if !slices.Equal(hello.SupportedProtos, []string{acmez.ACMETLS1Protocol}) {
		return nil, nil
	}
	r.mu.Lock()
	a, ok := r.answers[hello.ServerName]
	r.mu.Unlock()
	if !ok || time.Now().After(a.expires) {
		return nil, fmt.Errorf("no ACME challenge for %.255q", hello.ServerName)
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS12,
		Certificates:           []tls.Certificate{*a.cert},
		NextProtos:             []string{acmez.ACMETLS1Protocol},
		SessionTicketsDisabled: true,
	}, nil
}

const (
	probeTimeout = 10 * time.Second // as long as Let's Encrypt waits
	maxProbes    = 16
)

// diagnose tries a failed challenge at each address of its name. It returns advice to append to the
// error, or "" if all addresses answer. An authority tries only one address, and may not say which.
func (m *Manager) diagnose(ctx context.Context, c Challenge) string {
	if !slices.ContainsFunc(m.cfg.Cluster.Nodes(), func(n parley.Node) bool { return strings.HasSuffix(n.Client, ":443") }) {
		return "; the authority connects only to port 443, which no node advertises: " +
			"use it in --client-listen, or check that it is forwarded to the nodes"
	}
	lookup, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	addrs, err := m.cfg.Resolver.LookupHost(lookup, c.Name+".")
	if err != nil {
		return fmt.Sprintf("; the leader finds no address for %s: create its DNS records", c.Name)
	}
	slices.Sort(addrs)
	addrs = addrs[:min(len(addrs), maxProbes)]
	port := cmp.Or(m.cfg.ChallengePort, "443")
	dead := slices.Clone(addrs)
	var probes sync.WaitGroup
	for i, addr := range addrs {
		probes.Go(func() {
			if answers(ctx, net.JoinHostPort(addr, port), c) {
				dead[i] = ""
			}
		})
	}
	probes.Wait()
	dead = slices.DeleteFunc(dead, func(addr string) bool { return addr == "" })
	list := strings.Join(dead, ", ")
	switch len(dead) {
	case 0:
		return ""
	case len(addrs):
		return fmt.Sprintf("; the leader finds no node on port %s of %s: check the DNS records of %s, and the firewall",
			port, list, c.Name)
	}
	return fmt.Sprintf("; no node answers on port %s of %s: start it, or delete that address from the DNS records of %s",
		port, list, c.Name)
}

// answers reports whether the server at addr knows a challenge.
func answers(ctx context.Context, addr string, c Challenge) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: &tls.Config{
		ServerName: c.Name, NextProtos: []string{acmez.ACMETLS1Protocol},
		InsecureSkipVerify: true, // the answer is a self-signed certificate, with the digest in an extension
	}}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	digest := sha256.Sum256([]byte(c.KeyAuthorization))
	return bytes.Contains(conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Raw, digest[:])
}
