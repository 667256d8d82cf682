package mux

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
)

// pushBytes is the approximate size limit for the bodies of the messages in one push frame.
const pushBytes = 8 << 10

// serverWatch is the server's end of a watch.
type serverWatch struct {
	conn    *serverConn
	id      uint64
	cancel  context.CancelFunc // ends the service's watch
	pushing sync.Mutex         // held by push
	next    parley.Next        // used by push

	// Guarded by out.mu.
	credit uint64 // flow control: how many more messages the client will accept
	paused bool   // push waits for credit
	ended  bool   // no more frames are sent for it
}

// watch starts a watch.
func (s *serverConn) watch(ctx context.Context, f *wire.Frame) error {
	id, user, after := f.ID, f.User, f.After
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	if err := s.waitSpace(); err != nil {
		return err
	}
	if s.watches[id] != nil {
		return fmt.Errorf("%w: a second watch with id %d", wire.ErrMalformed, id)
	}
	if s.watching >= s.cfg.MaxWatches {
		s.send(wire.AppendError(s.out.tail(), id,
			parley.Errorf(parley.CodeOverloaded, "%d watches on this connection, limit %d", s.watching, s.cfg.MaxWatches).
				WithReason(parley.ReasonTooManyWatches)))
		return nil
	}
	if f.Events {
		ctx = parley.WithEvents(ctx)
	}
	if f.Resumed {
		ctx = parley.WithResumed(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	w := &serverWatch{conn: s, id: id, credit: f.Credit, cancel: cancel}
	if s.watches == nil {
		s.watches = make(map[uint64]*serverWatch)
	}
	s.watches[id] = w
	s.watching++
	s.wg.Add(1)
	svc := s.svc
	go func() {
		w.next = parley.Subscribe(ctx, svc, user, after, func() { s.pushes.add(w) })
		s.pushes.add(w)
	}()
	return nil
}

// push sends the messages that are ready, as far as the client's credit and the output buffer allow.
// It batches them into as few frames and writes as possible. ms is scratch space, which it returns
// for reuse.
func (w *serverWatch) push(ms []parley.Message) []parley.Message {
	w.pushing.Lock() // new messages can begin another push before this one has sent its messages
	defer w.pushing.Unlock()
	s := w.conn
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	defer s.out.writeNow()
	for {
		switch {
		case w.ended:
		case w.credit == 0:
			w.paused = true
			return ms
		case s.outputFull(0):
			if s.waiting = append(s.waiting, w); len(s.waiting) == 1 {
				go s.resumeWaiting()
			}
			return ms
		}
		limit := max(w.credit, 1)
		s.out.mu.Unlock()
		var more bool
		var err error
		ms, more, err = w.take(ms[:0], limit)
		s.out.mu.Lock()
		if !w.ended && len(ms) > 0 {
			if tooLarge := s.pushMessages(w, ms); tooLarge != nil {
				s.refuseWatch(w, tooLarge)
			}
		}
		clear(ms)
		if err != nil {
			s.finishWatch(w, err)
		}
		if err != nil || !more {
			return ms
		}
	}
}

// take appends up to limit ready messages to ms, and stops once they reach pushBytes. more is false
// if no others are ready, or if the watch has ended with err.
func (w *serverWatch) take(ms []parley.Message, limit uint64) (_ []parley.Message, more bool, err error) {
	for size := 0; size < pushBytes && uint64(len(ms)) < limit; {
		m, ok, err := w.next()
		if !ok {
			return ms, false, err
		}
		ms = append(ms, m)
		size += len(m.Body)
		if m.Event != nil {
			size += len(m.Event.Settings.Topic) + len(m.Event.Comment) + len(m.Event.Alarms)*alarmSize
		}
	}
	return ms, true, nil
}

// pushMessages appends a frame with messages to the output, or several if they do not fit in
// one. The caller holds out.mu.
func (s *serverConn) pushMessages(w *serverWatch, ms []parley.Message) error {
	b := wire.AppendPush(s.out.tail(), w.id, ms)
	switch half := len(ms) / 2; {
	case s.fits(b):
		w.credit -= uint64(len(ms))
		s.out.buf = b
		return nil
	case half == 0:
		return parley.Errorf(parley.CodeBadRequest, "message %v takes a frame of %d bytes, the connection's limit is %d",
			ms[0].ID, len(b)-len(s.out.buf), s.cfg.MaxFrame)
	default:
		if err := s.pushMessages(w, ms[:half]); err != nil {
			return err
		}
		return s.pushMessages(w, ms[half:])
	}
}

// finishWatch is called when the service's watch has ended with err. The caller holds out.mu.
func (s *serverConn) finishWatch(w *serverWatch, err error) {
	if !w.ended {
		s.refuseWatch(w, err)
	}
	s.watching--
	s.wg.Done()
}

// refuseWatch ends a watch and sends the client the reason. The caller holds out.mu.
func (s *serverConn) refuseWatch(w *serverWatch, err error) {
	s.endWatch(w)
	delete(s.watches, w.id)
	s.out.buf = wire.AppendError(s.out.tail(), w.id, err)
}

// resumeWaiting reschedules the watches that wait for output space, once there is some or they have
// ended. One goroutine serves all of a connection's watches, because there can be hundreds.
func (s *serverConn) resumeWaiting() {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	for {
		full := s.outputFull(0)
		s.waiting = slices.DeleteFunc(s.waiting, func(w *serverWatch) bool {
			if full && !w.ended {
				return false
			}
			s.pushes.add(w)
			return true
		})
		if len(s.waiting) == 0 {
			return
		}
		s.out.changed.Wait()
	}
}

// resume lets push continue, if it waits for credit. The caller holds out.mu.
func (w *serverWatch) resume() {
	if w.paused {
		w.paused = false
		w.conn.pushes.add(w)
	}
}

// grant adds credit for n more messages.
func (s *serverConn) grant(id, n uint64) error {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	w := s.watches[id]
	if w == nil {
		return nil // the watch ended before the credit arrived
	}
	if w.credit+n < n {
		return fmt.Errorf("%w: credit beyond 64 bits", wire.ErrMalformed)
	}
	w.credit += n
	w.resume()
	return nil
}

// cancelWatch ends a watch because the client asked for it.
func (s *serverConn) cancelWatch(id uint64) {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	if w := s.watches[id]; w != nil {
		delete(s.watches, id)
		s.endWatch(w)
	}
}

// endWatch cancels a watch. The caller holds out.mu.
func (s *serverConn) endWatch(w *serverWatch) {
	w.ended = true
	w.cancel()
	w.resume()
	s.out.changed.Broadcast()
}

// endWatches ends all watches. If e is not nil, the client gets it for each watch. The caller
// holds out.mu.
func (s *serverConn) endWatches(e *parley.Error) {
	for id, w := range s.watches {
		delete(s.watches, id)
		s.endWatch(w)
		if e != nil {
			s.send(wire.AppendError(s.out.tail(), id, e))
		}
	}
}

// alarmSize is a generous estimate of the bytes that a [parley.Alarm] takes in a frame.
const alarmSize = 1 << 10
