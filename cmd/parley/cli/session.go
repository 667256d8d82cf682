package cli

import (
	"context"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
)

// Session wraps a [parley.Session] with errors for people. If a command gets no answer, the error
// says whether it may still take effect.
type Session struct {
	*parley.Session
	svc parley.Service
	// Warn, if set, shows the warning of a command that has succeeded. The text is not yet escaped.
	Warn func(text string)
}

// NewSession returns a session that sends its commands to svc.
func NewSession(svc parley.Service) Session {
	return Session{Session: parley.NewSession(svc), svc: svc}
}

// Do runs a command and waits for its answer. A refusal is an error.
func (s Session) Do(ctx context.Context, cmd parley.Command) (parley.Result, error) {
	r, err := s.Session.Do(ctx, cmd)
	if r.Warning != "" && s.Warn != nil {
		s.Warn(r.Warning)
	}
	if err == nil {
		return r, s.explainSize(ctx, cmd, r.Err())
	}
	if parley.NotApplied(err) {
		return r, s.explainSize(ctx, cmd, err)
	}
	if _, ok := cmd.(parley.Send); ok {
		return r, fmt.Errorf("the message may still be delivered: %w", err)
	}
	return r, fmt.Errorf("the command may still take effect: %w", err)
}

// explainSize replaces err by an error with the size and the limit if cmd is a message that is too
// long. The cluster cannot always report that itself, because a message that exceeds the maximum
// frame size never reaches it.
func (s Session) explainSize(ctx context.Context, cmd parley.Command, err error) error {
	send, ok := cmd.(parley.Send)
	if code := parley.CodeOf(err); !ok || code != parley.CodeBadRequest && code != parley.CodeBodyTooLarge {
		return err
	}
	r, policyErr := parley.Ask(ctx, s.svc, parley.GetPolicy{})
	if policyErr != nil || uint64(len(send.Body)) <= r.MaxBody {
		return err
	}
	return parley.Errorf(parley.CodeBodyTooLarge,
		"the text has %d bytes, and a message can have %d: shorten it, or send it in parts", len(send.Body), r.MaxBody).
		WithReason(parley.ReasonTextTooLarge)
}
