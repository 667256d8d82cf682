package acme

import (
	"context"
	"errors"
	"fmt"

	protocol "github.com/mholt/acmez/v3/acme"

	"github.com/parley-chat/parley/fsm"
)

// revokeExposed makes the secrets that a removed node knows worthless. It deactivates accounts at
// once, because their valid authorizations would get a thief new certificates without a challenge.
// It revokes certificates only when the nodes serve one with a new key.
func (m *Manager) revokeExposed(ctx context.Context) error {
	s := m.situation()
	if s.now.Before(m.nextRevoke) {
		return nil
	}
	var failure error
	for _, account := range s.ExposedAccounts {
		if err := m.deactivate(ctx, account); err != nil {
			failure = fmt.Errorf("deactivating the old account: %w", err)
			continue
		}
		m.cfg.Logger.Info("deactivated the ACME account that a removed node knows")
		if err := m.propose(ctx, s, func(b *fsm.Batch, revision uint64) { b.AddForgetExposed(revision, account, 0) }); err != nil {
			return err
		}
	}
	for i, cert := range s.unrevoked() {
		if i == 0 {
			m.cfg.Cluster.AwaitServed(ctx, s.Current.Index)
		}
		if err := m.revoke(ctx, cert); err != nil {
			failure = fmt.Errorf("revoking the old certificate: %w", err)
			continue
		}
		m.cfg.Logger.Info("revoked a certificate whose key a removed node knows", "expires", cert.Expires)
		if err := m.propose(ctx, s, func(b *fsm.Batch, revision uint64) { b.AddForgetExposed(revision, "", cert.Index) }); err != nil {
			return err
		}
	}
	if failure == nil || ctx.Err() != nil {
		m.revokeFailures = 0
		return ctx.Err()
	}
	m.nextRevoke = m.cfg.Cluster.Now().Add(s.retryWait(m.revokeFailures))
	m.revokeFailures++
	m.cfg.Logger.Warn("cannot revoke what a removed node knows", "error", printable(failure.Error()), "next_attempt", m.nextRevoke)
	return nil
}

// unrevoked returns the exposed certificates that are still valid, and can be revoked because a safe
// one has replaced them.
func (s *situation) unrevoked() (exposed []fsm.Certificate) {
	for _, c := range s.Previous {
		if c.Exposed && !s.Current.Exposed && s.now.Before(c.Expires) {
			exposed = append(exposed, c)
		}
	}
	return exposed
}

// deactivate closes an account for good. It succeeds if the account is closed or was never registered.
func (m *Manager) deactivate(ctx context.Context, accountKey string) error {
	key, err := parseKey([]byte(accountKey))
	if err != nil {
		return err
	}
	a := newAuthority(m.cfg.Directory, m.cfg.TLS)
	defer a.close()
	ctx, cancel := context.WithTimeout(ctx, errandTimeout)
	defer cancel()
	account, err := a.client.GetAccount(ctx, protocol.Account{PrivateKey: key})
	if err == nil {
		closed := protocol.Account{PrivateKey: key, Location: account.Location, Status: protocol.StatusDeactivated}
		_, err = a.client.UpdateAccount(ctx, closed)
	}
	if hasProblem(err, protocol.ProblemTypeAccountDoesNotExist, protocol.ProblemTypeUnauthorized) {
		return nil
	}
	return err
}

// revoke revokes a certificate. The request is signed with the certificate's own key, so it needs no
// account, and the authority accepts the reason "key compromise".
func (m *Manager) revoke(ctx context.Context, cert fsm.Certificate) error {
	key, err := parseKey(cert.Key)
	if err != nil {
		return err
	}
	leaf := parseLeaf(cert.Chain)
	if leaf == nil {
		return errors.New("the stored chain has no certificate")
	}
	a := newAuthority(cert.Directory, m.cfg.TLS)
	defer a.close()
	ctx, cancel := context.WithTimeout(ctx, errandTimeout)
	defer cancel()
	err = a.client.RevokeCertificate(ctx, protocol.Account{}, leaf, key, protocol.ReasonKeyCompromise)
	if hasProblem(err, protocol.ProblemTypeAlreadyRevoked) {
		return nil
	}
	return err
}
