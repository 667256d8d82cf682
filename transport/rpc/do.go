package rpc

import (
	"context"
	"fmt"
	"hash/maphash"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/transport"
)

// sessions is a pool of sessions for commands that come without a Once. The commands of one session
// run in order, so several sessions keep unrelated commands from waiting for each other.
type sessions struct {
	svc  parley.Service
	seed maphash.Seed
	all  []*parley.Session
}

// anonymousSessions is the size of the pool that all anonymous clients at one address share.
const anonymousSessions = 16

func newSessions(svc parley.Service, n int) sessions {
	s := sessions{svc: svc, seed: maphash.MakeSeed(), all: make([]*parley.Session, n)}
	for i := range s.all {
		s.all[i] = parley.NewSession(svc)
	}
	return s
}

// forCommand picks the session for a command by the hash of its key. A command with a password gets a new
// session, because hashing a password is slow and would delay the commands behind it. So does a Confirm
// link, because a forged one waits for the leader and leaves a gap in the sequence numbers.
func (s *sessions) forCommand(c parley.Command) *parley.Session {
	switch c := c.(type) {
	case parley.CreateUser:
		if c.Password != "" {
			return parley.NewSession(s.svc)
		}
	case parley.SetPassword, parley.ResetPassword, parley.ConfirmByLink:
		return parley.NewSession(s.svc)
	}
	return s.all[maphash.String(s.seed, c.Key())%uint64(len(s.all))]
}

// do runs a command. With once, it makes one attempt and leaves retries to the client; without, it
// retries in a session of the gateway. The error is a gRPC status, also for a refusal.
func (g *Gateway) do(ctx context.Context, c parley.Command, once *parleyv1.Once) (r parley.Result, err error) {
	call := callOf(ctx)
	call.command = true
	if once == nil {
		r, err = call.caller.sessions.forCommand(c).Do(ctx, c)
		return outcome(ctx, r, err)
	}
	id, err := parley.ParseSessionID(once.GetSessionId())
	if err != nil {
		return r, newStatus(parley.CodeBadRequest, err.Error())
	}
	request := parley.Request{Session: id, Seq: once.GetSequence(), Answered: once.GetAnswered(), Command: c}
	r, err = parley.Do(ctx, call.caller.sessions.svc, request)
	return outcome(ctx, r, err)
}

// outcome turns a refusal or an error into a gRPC status.
func outcome(ctx context.Context, r parley.Result, err error) (parley.Result, error) {
	switch {
	case err != nil:
		return r, failure(ctx, err)
	case r.Code != parley.CodeOK:
		return r, StatusOf(r.Err())
	}
	return r, nil
}

// get retries a query until it is answered or ctx ends. The error is a gRPC status, also for a
// refusal.
func (g *Gateway) get(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	c := callOf(ctx)
	if err = c.reserveResponse(ctx); err == nil {
		err = transport.Retry(ctx, func() error {
			r, err = c.caller.svc.Get(ctx, q)
			return err
		})
	}
	if parley.CodeOf(err) == parley.CodeNoQuorum && parley.MayBeStale(q) && parley.StaleReadsOf(ctx) == nil {
		err = fmt.Errorf("%w; a stale read may still work: add ?stale, or the gRPC metadata parley-stale: true", err)
	}
	return outcome(ctx, r, err)
}
