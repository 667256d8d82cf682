package auth

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

const (
	// resetPollInterval is how often a reset looks whether the leader has notified the user's devices.
	resetPollInterval = 100 * time.Millisecond
	// resetWait is how long one attempt waits for that. It is below the default command timeout, so that
	// the client learns why it must try again.
	resetWait = 3 * time.Second
)

var errResetPending = parley.Errorf(parley.CodeOverloaded,
	"the user's devices are still being notified of the reset, which can take 15 seconds: try again with the same link").
	WithReason(parley.ReasonResetPending)

// resetPassword checks a reset link, waits until the user's devices have been notified, and returns the
// command that stores the new password. It hashes the password last, because a client may need several
// attempts to outlast the wait.
func (s *service) resetPassword(ctx context.Context, c parley.ResetPassword) (parley.Command, parley.Result, error) {
	if refusal := s.auth.checkPassword(c.New); refusal.Code != parley.CodeOK {
		return nil, refusal, nil
	}
	reset, err := s.findReset(ctx, c)
	if err == nil {
		err = s.announceReset(ctx, c.User, reset)
	}
	if err != nil {
		refusal, err := splitError(err)
		return nil, refusal, err
	}
	verifier, err := s.hashPassword(ctx, c.New)
	return parley.FinishReset{User: c.User, Hash: reset.Hash, Verifier: verifier}, parley.Result{}, err
}

// findReset returns the reset link that a command presents. A wrong one counts as a failed login of the
// address. It does not count for the user, whose logins an attacker shall not delay in this way.
func (s *service) findReset(ctx context.Context, c parley.ResetPassword) (_ parley.Reset, err error) {
	leave, _, err := s.auth.limiter.enter(ctx, parley.Credentials{User: c.User, Address: s.address}, false)
	if err != nil {
		return parley.Reset{}, err
	}
	defer func() { leave(err == nil) }()
	hash, ok := parley.ParseReset(c.Code)
	if !ok {
		return parley.Reset{}, parley.BadResetLink.Err()
	}
	a, err := s.auth.account(ctx, c.User)
	if err == nil && (a.Reset.Hash != hash || !a.Reset.Expires.After(s.auth.cluster.ExpiryTime())) {
		err = parley.BadResetLink.Err()
	}
	return a.Reset, err
}

// announceReset has the leader notify the user's devices, and waits until it has done so.
func (s *service) announceReset(ctx context.Context, user string, reset parley.Reset) error {
	if !reset.Begun {
		r, err := parley.Do(ctx, s.auth.cluster, parley.Request{Command: parley.BeginReset{User: user, Hash: reset.Hash}})
		if err == nil {
			err = r.Err()
		}
		if err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, resetWait)
	defer cancel()
	for {
		a, err := s.auth.cluster.Account(user)
		switch {
		case err != nil:
			return err
		case a.Reset.Hash != reset.Hash:
			return parley.BadResetLink.Err()
		case a.Reset.Announced:
			return nil
		case !pause.For(ctx, resetPollInterval):
			return errResetPending
		}
	}
}
