// Package acme keeps the cluster's certificate for clients valid. The leader runs a [Manager], which
// orders it from an ACME authority (RFC 8555). Every node has a [Responder], which answers the
// authority's TLS-ALPN-01 challenges (RFC 8737). All that must outlast a leader is in
// [fsm.Certificates]. See ADR 119.
//
//	plan.go       when to order, and which names
//	acme.go       the leader's loop
//	authority.go  the requests to the authority
//	challenge.go  answers to challenges, and the search for dead addresses
//	revoke.go     what follows the removal of a node
//	status.go     checks of uploads, and warnings
package acme

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	protocol "github.com/mholt/acmez/v3/acme"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// Cluster is the cluster as a [Manager] sees it from the leader.
type Cluster interface {
	// Certificates, Nodes and Now return the replicated state and the cluster's time.
	Certificates() fsm.Certificates
	Nodes() []parley.Node
	Now() time.Time
	// SecretsExposedAt is not 0 between a removal or a recovery and the entry that marks the keys as exposed.
	SecretsExposedAt() uint64
	// Propose commits the command that add appends, and returns its refusal as an error.
	Propose(ctx context.Context, add func(*fsm.Batch)) error
	// Present gives challenges, which may be none, to the [Responder] of every node. It returns the
	// [Responder.ID] of each node that has taken them and serves clients, by the node's name.
	Present(ctx context.Context, challenges []Challenge) map[string]string
	// AwaitServed gives the nodes some seconds to begin to serve the certificate with this log index.
	AwaitServed(ctx context.Context, index uint64)
}

// Config configures a [Manager].
type Config struct {
	Cluster   Cluster
	Domain    string // in lower case
	Directory string // URL of the authority's directory
	Logger    *slog.Logger

	// Only tests set these.
	TLS           *tls.Config   // for connections to the authority; nil trusts the system's roots
	Resolver      *net.Resolver // finds the addresses of Domain; nil is the system's
	ChallengePort string        // on which the authority validates; "" is 443
}

const (
	// pollInterval is how often the leader checks whether an order is due.
	pollInterval = time.Second
	// orderTimeout limits an attempt to order, and errandTimeout any other business with the authority.
	orderTimeout  = 5 * time.Minute
	errandTimeout = time.Minute
)

// Manager orders, renews and revokes the certificate during one time of leadership. It has no
// goroutine. Nothing else waits for it, so the authority can be down for any time.
type Manager struct {
	cfg Config

	renewalInfo struct {
		protocol.RenewalInfo
		index    uint64 // of the certificate that it is about
		nextPoll time.Time
	}
	revokeFailures int
	nextRevoke     time.Time
}

// NewManager returns a Manager for a node that has become the leader.
func NewManager(cfg Config) *Manager { return &Manager{cfg: cfg} }

// Run works until ctx ends, which it must when this node loses its leadership.
func (m *Manager) Run(ctx context.Context) {
	for {
		if err := m.step(ctx); err != nil && ctx.Err() == nil {
			m.cfg.Logger.Debug("cannot record the state of the certificate, retrying", "error", err)
		}
		if !pause.For(ctx, pollInterval) {
			return
		}
	}
}

// step does what is due. It returns only errors of the cluster; those of the authority are recorded.
// A new leader's state may be behind, but then its first proposal fails before anything is ordered.
func (m *Manager) step(ctx context.Context) error {
	if m.cfg.Cluster.SecretsExposedAt() != 0 { // a certificate from now would have to be revoked at once
		return nil
	}
	if err := m.revokeExposed(ctx); err != nil {
		return err
	}
	s := m.situation()
	// Most of the time nothing is due even if all nodes answer, and then none is asked.
	if !s.plan(m.hosts(nil)).at.After(s.now) {
		responders := m.cfg.Cluster.Present(ctx, nil)
		if p := s.plan(m.hosts(responders)); !p.at.After(s.now) {
			return m.attempt(ctx, s, p, responders)
		}
	}
	if p := s.Progress; (p.Ordering || p.Error != "") && p.NextAttempt.Before(s.now) {
		return m.setProgress(ctx, s, s.abandon())
	}
	m.pollRenewalInfo(ctx, s)
	return nil
}

func (m *Manager) situation() *situation {
	s := newSituation(m.cfg)
	if m.renewalInfo.index == s.Current.Index {
		s.suggested = m.renewalInfo.SelectedTime
	}
	return s
}

func newSituation(cfg Config) *situation {
	s := &situation{Certificates: cfg.Cluster.Certificates(), domain: cfg.Domain, directory: cfg.Directory, now: cfg.Cluster.Now()}
	s.leaf = parseLeaf(s.Current.Chain)
	return s
}

// hosts returns the names under which clients reach the nodes in responders, or all nodes if it is nil.
func (m *Manager) hosts(responders map[string]string) (hosts []string) {
	for _, n := range m.cfg.Cluster.Nodes() {
		if host := orderableHost(n); host != "" && (responders == nil || responders[n.ID] != "") {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// propose commits a change that is based on s.Revision.
func (m *Manager) propose(ctx context.Context, s *situation, add func(b *fsm.Batch, revision uint64)) error {
	revision := s.Revision
	if err := m.cfg.Cluster.Propose(ctx, func(b *fsm.Batch) { add(b, revision) }); err != nil {
		return err
	}
	s.Revision++
	return nil
}

func (m *Manager) setProgress(ctx context.Context, s *situation, p fsm.OrderProgress) error {
	s.Progress = p
	return m.propose(ctx, s, func(b *fsm.Batch, revision uint64) { b.AddSetOrderProgress(revision, p) })
}

// replaceAccount stores a new key for the account. The next order registers it.
func (m *Manager) replaceAccount(ctx context.Context, s *situation) error {
	_, key, err := newKey()
	if err != nil {
		return err
	}
	s.Account, s.Current.OfAccount = string(key), false
	return m.propose(ctx, s, func(b *fsm.Batch, revision uint64) { b.AddSetACMEAccount(revision, string(key)) })
}

// attempt orders a certificate once, and records the outcome.
func (m *Manager) attempt(ctx context.Context, s *situation, p plan, responders map[string]string) error {
	if err := m.setProgress(ctx, s, s.begin(p.names)); err != nil {
		return err
	}
	if s.Account == "" {
		if err := m.replaceAccount(ctx, s); err != nil {
			return err
		}
	}
	m.cfg.Logger.Info("ordering a certificate", "names", p.names, "reason", p.reason, "authority", m.cfg.Directory)
	o := order{account: s.Account, names: p.names}
	if s.Current.OfAccount && s.Current.Directory == m.cfg.Directory { // the authority refuses it from another account
		o.replaces = s.leaf
	}
	var presented []Challenge
	o.present = func(ctx context.Context, challenges []Challenge) {
		presented = challenges
		m.cfg.Cluster.Present(ctx, challenges)
	}
	a := newAuthority(m.cfg.Directory, m.cfg.TLS)
	defer a.close()
	limited, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	cert, err := a.obtain(limited, o)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil:
		return m.store(ctx, s, cert)
	case errors.Is(err, errAccountClosed):
		if err := m.replaceAccount(ctx, s); err != nil {
			return err
		}
	}
	reason := printable(err.Error())
	if invalid, ok := errors.AsType[invalidNames](err); ok {
		if refused := m.refusedNodes(ctx, invalid, responders); len(refused) > 0 && !s.deservesRetry(refused) {
			m.cfg.Logger.Warn("leaving names of nodes out of the certificate for a day", "error", reason)
			s.now = m.cfg.Cluster.Now()
			return m.setProgress(ctx, s, s.refuse(refused))
		}
		if i := slices.IndexFunc(presented, func(c Challenge) bool { return c.Name == s.domain }); i >= 0 && invalid.has(s.domain) {
			reason += m.diagnose(ctx, presented[i])
		}
	}
	s.now = m.cfg.Cluster.Now()
	progress := s.fail(reason, a.retryAfter)
	m.cfg.Logger.Warn("cannot get a certificate", "error", reason, "next_attempt", progress.NextAttempt)
	return m.setProgress(ctx, s, progress)
}

// refusedNodes returns the invalid names that orders should leave out. It returns none if the domain
// has failed too, because then they probably have the same cause. Nor is a name to blame if its node
// has stopped or restarted since before was taken.
func (m *Manager) refusedNodes(ctx context.Context, invalid invalidNames, before map[string]string) (refused []fsm.RefusedName) {
	if invalid.has(m.cfg.Domain) {
		return nil
	}
	steady := make(map[string]string)
	for node, id := range m.cfg.Cluster.Present(ctx, nil) {
		if before[node] == id {
			steady[node] = id
		}
	}
	hosts := m.hosts(steady)
	return slices.DeleteFunc(slices.Clone(invalid), func(r fsm.RefusedName) bool { return !slices.Contains(hosts, r.Name) })
}

// store commits a new certificate. It insists, because the authority issues only a few a week.
func (m *Manager) store(ctx context.Context, s *situation, cert fsm.Certificate) error {
	for {
		err := m.propose(ctx, s, func(b *fsm.Batch, revision uint64) { b.AddSetCertificate(revision, cert) })
		if err == nil {
			m.cfg.Logger.Info("got a certificate", "expires", cert.Expires)
			return nil
		}
		if !pause.For(ctx, pollInterval) || m.cfg.Cluster.Certificates().Revision != s.Revision {
			return err
		}
	}
}

// pollRenewalInfo asks the authority when to renew (ARI, RFC 9773), if it is time to ask. After an
// error, the last answer stays in force.
func (m *Manager) pollRenewalInfo(ctx context.Context, s *situation) {
	known := &m.renewalInfo
	if known.index != s.Current.Index {
		known.RenewalInfo, known.index, known.nextPoll = protocol.RenewalInfo{}, s.Current.Index, time.Time{}
	}
	if s.leaf == nil || s.Current.Directory != m.cfg.Directory || s.now.Before(known.nextPoll) || s.now.After(s.leaf.NotAfter) {
		return
	}
	a := newAuthority(m.cfg.Directory, m.cfg.TLS)
	defer a.close()
	ctx, cancel := context.WithTimeout(ctx, min(errandTimeout, Lifetime(s.leaf)/12)) // it must not delay a renewal
	defer cancel()
	info, err := a.client.GetRenewalInfo(ctx, s.leaf)
	wait := 6 * time.Hour
	switch {
	case err != nil:
		m.cfg.Logger.Debug("the authority does not say when to renew", "error", printable(err.Error()))
	case !info.SameWindow(known.RenewalInfo): // drawing again from the same window would favour early times
		known.RenewalInfo = info
	}
	if info.RetryAfter != nil {
		wait = min(max(time.Until(*info.RetryAfter), time.Minute), 24*time.Hour)
	}
	known.nextPoll = m.cfg.Cluster.Now().Add(min(wait, Lifetime(s.leaf)/12))
}

// invalidNames is the error of an order with names that the authority has rejected or could not validate.
type invalidNames []fsm.RefusedName

func (e invalidNames) has(name string) bool {
	return slices.ContainsFunc(e, func(r fsm.RefusedName) bool { return r.Name == name })
}

func (e invalidNames) Error() string {
	var names []string
	for _, r := range e {
		names = append(names, r.Name)
	}
	return fmt.Sprintf("the authority refuses %s: %s", strings.Join(names, ", "), e[0].Reason)
}
