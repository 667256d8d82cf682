package mux

import (
	"context"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/wire"
)

// handle handles a frame from the client. An error closes the connection.
func (s *serverConn) handle(ctx context.Context, f *wire.Frame) error {
	id := f.ID
	if id == 0 && f.Kind != wire.KindPing && f.Kind != wire.KindPong {
		return fmt.Errorf("%w: kind %d with id 0", wire.ErrMalformed, f.Kind)
	}
	switch f.Kind {
	case wire.KindDo:
		reserved, err := s.reserve(0)
		if err != nil {
			return err
		}
		if s.cfg.Commands.Acquire(s.serving, s.address, fair.Slots(reserved.bytes)) != nil {
			s.answer(id, nil, errStopping, reserved)
			return errDraining
		}
		s.svc.Start(ctx, f.Request, s.command(id, reserved).done)
	case wire.KindGet:
		return s.get(allowStale(ctx, f), id, f.Query)
	case wire.KindCall:
		return s.call(ctx, id, f.Method, f.Body)
	case wire.KindLogin:
		return s.login(allowStale(ctx, f), id, f.Login)
	case wire.KindWatch:
		return s.watch(ctx, f)
	case wire.KindCredit:
		return s.grant(id, f.Credit)
	case wire.KindCancel:
		s.cancelWatch(id)
	case wire.KindPing:
		return s.post(&wire.Frame{Kind: wire.KindPong, ID: id})
	case wire.KindPong:
	default:
		return fmt.Errorf("%w: kind %d from a client", wire.ErrMalformed, f.Kind)
	}
	return nil
}

// reserve waits until one more request can be pending, and until there is space for its
// answer. Then it reserves both.
func (s *serverConn) reserve(space int) (reservation, error) {
	reserved := reservation{requests: 1, bytes: s.in.Len(), space: space}
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	for s.pendingFull(reserved.bytes) || s.outputFull(space) {
		if err := s.checkOpen(); err != nil {
			return reserved, err
		}
		s.out.changed.Wait()
	}
	if err := s.checkOpen(); err != nil {
		return reserved, err
	}
	s.reserved.requests++
	s.reserved.bytes += reserved.bytes
	s.reserved.space += space
	return reserved, nil
}

// pendingFull reports whether one more request of this size would exceed the limits. One
// request is always allowed. The caller holds out.mu.
func (s *serverConn) pendingFull(bytes int) bool {
	return s.reserved.requests >= s.cfg.MaxPending || s.reserved.requests > 0 && s.reserved.bytes+bytes > s.cfg.MaxPendingBytes
}

// outputFull reports whether reserving space more bytes would exceed MaxBuffered or, if the client is
// not reading, the memory budget. One answer is always allowed. The caller holds out.mu.
func (s *serverConn) outputFull(space int) bool {
	n := s.out.size() + s.reserved.space
	if n >= s.cfg.MaxBuffered || n > 0 && n+space > s.cfg.MaxBuffered {
		return true
	}
	return s.out.blocked && !s.out.memory.Cover(n+space)
}

// checkOpen returns an error if the connection is closing. The caller holds out.mu.
func (s *serverConn) checkOpen() error {
	if s.draining || s.closed {
		return errDraining
	}
	return s.out.err
}

// answer sends the answer to a command or query, and releases its reservation.
func (s *serverConn) answer(id uint64, r *parley.Result, err error, reserved reservation) {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	s.release(reserved)
	s.refusals.Count(err == nil && r.Code.Forbidden())
	switch {
	case s.sendClosed():
	case err != nil:
		s.send(wire.AppendError(s.out.tail(), id, err))
	default:
		if b := wire.AppendResult(s.out.tail(), id, r); s.fits(b) {
			s.send(b)
		} else {
			s.sendTooLarge(id, b)
		}
	}
}

// release returns a reservation. The caller holds out.mu.
func (s *serverConn) release(reserved reservation) {
	s.reserved.requests -= reserved.requests
	s.reserved.bytes -= reserved.bytes
	s.reserved.space -= reserved.space
	s.out.changed.Broadcast()
}

// sendClosed reports whether no more frames can be sent. The caller holds out.mu.
func (s *serverConn) sendClosed() bool { return s.closed || s.out.err != nil }

// send queues a frame. b is out.buf with the frame appended. The caller holds out.mu.
func (s *serverConn) send(b []byte) {
	s.out.buf = b
	s.out.writeSoon()
}

// fits reports whether a frame is within MaxFrame. b is out.buf with the frame appended. The caller
// holds out.mu.
func (s *serverConn) fits(b []byte) bool {
	const prefix = 4
	return len(b)-len(s.out.buf)-prefix <= s.cfg.MaxFrame
}

// sendTooLarge answers request id with an error, in place of the oversized frame at the end of b.
func (s *serverConn) sendTooLarge(id uint64, b []byte) {
	err := parley.Errorf(parley.CodeBadRequest, "the answer takes a frame of %d bytes, the connection's limit is %d",
		len(b)-len(s.out.buf), s.cfg.MaxFrame)
	s.send(wire.AppendError(s.out.tail(), id, err))
}

// post sends a small frame as soon as there is space.
func (s *serverConn) post(f *wire.Frame) error {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	if err := s.waitSpace(); err != nil {
		return err
	}
	b, err := wire.AppendFrame(s.out.tail(), f)
	if err == nil {
		s.send(b)
	}
	return err
}

// refuse answers a request with an error as soon as there is space.
func (s *serverConn) refuse(id uint64, e *parley.Error) error {
	return s.post(&wire.Frame{Kind: wire.KindError, ID: id, Err: e})
}

// waitSpace waits until there is space for a small frame. The caller holds out.mu.
func (s *serverConn) waitSpace() error {
	for {
		if err := s.checkOpen(); err != nil {
			return err
		}
		if !s.outputFull(0) {
			return nil
		}
		s.out.changed.Wait()
	}
}

func (s *serverConn) get(ctx context.Context, id uint64, q parley.Query) error {
	space := pageSpace
	if inbox, ok := q.(parley.Inbox); ok && inbox.Limit < 0 {
		space = smallSpace
	}
	reserved, err := s.reserve(0)
	if err != nil {
		return err
	}
	job := &fair.Job{
		Acquire:   func(ctx context.Context) (func(), error) { return s.acquireQuery(ctx, space) },
		Suspended: s.cfg.Suspended, Who: s.address, Bytes: reserved.bytes,
	}
	if err := job.Begin(s.serving); err != nil {
		s.answer(id, nil, err, reserved)
		return errDraining
	}
	svc := s.svc
	s.wg.Go(func() {
		defer job.End()
		r, err := svc.Get(fair.WithJob(ctx, job), q)
		r.AsOf = asOf(ctx)
		s.answer(id, &r, err, reserved)
	})
	return nil
}

// acquireQuery waits for what a query needs in order to run: space for its answer, and then a slot.
// In this order, no slot waits for a client that does not read.
func (s *serverConn) acquireQuery(ctx context.Context, space int) (release func(), err error) {
	if !s.reserveSpace(ctx, space) {
		return nil, errStopping
	}
	if s.cfg.Queries.Acquire(ctx, s.address, 1) != nil {
		s.releaseSpace(space)
		return nil, errStopping
	}
	return func() {
		s.cfg.Queries.Release(s.address, 1)
		s.releaseSpace(space)
	}, nil
}

// reserveSpace waits for space in the output, and reserves it. It reports false if ctx is done or the
// connection closes first. A drain alone does not end it, because pending queries are still answered.
func (s *serverConn) reserveSpace(ctx context.Context, space int) bool {
	select {
	case s.spaceTurn <- struct{}{}:
		defer func() { <-s.spaceTurn }()
	case <-ctx.Done():
		return false
	}
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	for ctx.Err() == nil && !s.sendClosed() {
		if !s.outputFull(space) {
			s.reserved.space += space
			return true
		}
		s.out.changed.Wait()
	}
	return false
}

func (s *serverConn) releaseSpace(space int) {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	s.release(reservation{space: space})
}

func (s *serverConn) call(ctx context.Context, id uint64, method string, body []byte) error {
	if s.cfg.Call == nil {
		return s.refuse(id, parley.Errorf(parley.CodeUnsupported, "no calls on this connection"))
	}
	reserved, err := s.reserve(smallSpace)
	if err != nil {
		return err
	}
	s.wg.Go(func() {
		body, err := s.cfg.Call(ctx, method, body)
		s.reply(id, body, err, reserved)
	})
	return nil
}

// reply sends the answer to a call, and releases its reservation.
func (s *serverConn) reply(id uint64, body []byte, err error, reserved reservation) {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	s.release(reserved)
	if s.sendClosed() {
		return
	}
	if err != nil {
		s.send(wire.AppendError(s.out.tail(), id, err))
		return
	}
	b, err := wire.AppendFrame(s.out.tail(), &wire.Frame{Kind: wire.KindReply, ID: id, Body: body})
	switch {
	case err != nil:
		s.send(wire.AppendError(s.out.tail(), id, err))
	case !s.fits(b):
		s.sendTooLarge(id, b)
	default:
		s.send(b)
	}
}
