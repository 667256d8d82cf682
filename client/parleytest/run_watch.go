package parleytest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// watcher reads a mailbox on its own goroutine. It continues after retryable errors, like a
// client.
type watcher struct {
	s     *suite
	user  string
	mail  chan parley.Message
	ended chan error // the error that ended the watch; a second one is sent if anything follows it
	stop  context.CancelFunc
}

func (s *suite) watch(user string, after parley.MessageID) *watcher {
	return s.watchWith(s.ctx, user, after)
}

func (s *suite) watchWith(ctx context.Context, user string, after parley.MessageID) *watcher {
	ctx, cancel := context.WithCancel(ctx)
	w := &watcher{s: s, user: user, mail: make(chan parley.Message), ended: make(chan error, 2), stop: cancel}
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		for {
			err := w.read(ctx, s.svc.Watch(ctx, user, after), &after)
			if ctx.Err() == nil && parley.CodeOf(err).Retryable() && parley.CodeOf(err) != parley.CodeOK {
				time.Sleep(5 * time.Millisecond) // back-off, as clients do
				continue
			}
			w.ended <- err
			return
		}
	}()
	s.Cleanup(func() {
		cancel()
		<-finished
	})
	return w
}

// read delivers the messages of one watch, and returns its last error.
func (w *watcher) read(ctx context.Context, seq iter.Seq2[parley.Message, error], after *parley.MessageID) (last error) {
	for m, err := range seq {
		if last != nil {
			w.ended <- fmt.Errorf("yielded %v, %v after the error %w", m, err, last)
		}
		if err != nil {
			last = err
			continue
		}
		select {
		case w.mail <- m:
			*after = max(*after, m.ID)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if last == nil {
		return errors.New("the watch ended without an error")
	}
	return last
}

// next returns the next message.
func (w *watcher) next() parley.Message {
	w.s.Helper()
	select {
	case m := <-w.mail:
		return m
	case err := <-w.ended:
		w.s.Fatalf("the watch of %q ended: %v", w.user, err)
	case <-w.s.ctx.Done():
		w.s.Fatalf("the watch of %q brings nothing", w.user)
	}
	panic("unreachable")
}

// expect checks that the next messages have the numbers first to last.
func (w *watcher) expect(first, last int) {
	w.s.Helper()
	for i := first; i <= last; i++ {
		w.s.checkBodies("watch", []parley.Message{w.next()}, i, i)
	}
}

// end waits until the watch ends, and returns the reason.
func (w *watcher) end() error {
	w.s.Helper()
	select {
	case m := <-w.mail:
		w.s.Fatalf("the watch of %q brings %v instead of ending", w.user, m)
	case err := <-w.ended:
		return err
	case <-w.s.ctx.Done():
		w.s.Fatalf("the watch of %q does not end", w.user)
	}
	panic("unreachable")
}

func (w *watcher) wantEnd(code parley.Code) {
	w.s.Helper()
	if err := w.end(); parley.CodeOf(err) != code {
		w.s.Errorf("the watch of %q ended with %v, want %v", w.user, err, code)
	}
}

func checkWatchBacklog(s *suite) {
	user, _ := s.create("u")
	const n = 300 // more than any credit window or page
	ids := s.send(user, n)
	w := s.watch(user, 0)
	first := w.next()
	if first.From != "suite" || first.ID != ids[0] || first.Time.IsZero() {
		s.Errorf("first message: %+v", first)
	}
	s.checkBodies("watch", []parley.Message{first}, 1, 1)
	w.expect(2, n)
	if r := s.get(parley.Inbox{User: user, Limit: -1}); r.Unread != n {
		s.Errorf("watching left %d unread of %d", r.Unread, n)
	}
}

func checkWatchLive(s *suite) {
	user, _ := s.create("u")
	w := s.watch(user, 0)
	s.send(user, 3)
	w.expect(1, 3)
	for i := 4; i < 10; i++ { // one by one, each seen before the next is sent
		s.sendFrom(user, i, i)
		w.expect(i, i)
	}
	s.sendFrom(user, 10, 60)
	w.expect(10, 60)
}

func checkWatchResume(s *suite) {
	user, _ := s.create("u")
	ids := s.send(user, 6)
	w := s.watch(user, 0)
	w.expect(1, 2)
	w.stop()
	s.watch(user, ids[1]).expect(3, 6)
	// A position among the acknowledged messages brings only what is unread.
	s.ok(parley.Ack{User: user, UpTo: ids[3]})
	s.watch(user, ids[0]).expect(5, 6)
	// Nothing comes twice at the end.
	w = s.watch(user, ids[5])
	s.sendFrom(user, 7, 7)
	w.expect(7, 7)
	s.watch(user, 0).expect(5, 7)
}

// The watch can skip messages that another reader acknowledges. The unread ones must come,
// in order.
func checkWatchAckedMeantime(s *suite) {
	user, _ := s.create("u")
	const n = 400
	ids := s.send(user, n)
	w := s.watch(user, 0)
	w.expect(1, 1)
	s.ok(parley.Ack{User: user, UpTo: ids[n-1]})
	s.sendFrom(user, n+1, n+3)
	last := uint64(1)
	for last < n+3 {
		m := w.next()
		if m.Number <= last || m.Body != fmt.Sprint(m.Number) || last >= n && m.Number != last+1 {
			s.Fatalf("message %d %q after %d", m.Number, m.Body, last)
		}
		last = m.Number
	}
}

func checkWatchTwo(s *suite) {
	user, _ := s.create("u")
	other, _ := s.create("other")
	s.send(user, 3)
	a, b := s.watch(user, 0), s.watch(user, 0)
	bystander := s.watch(other, 0)
	a.expect(1, 3)
	s.sendFrom(user, 4, 6) // b has not even begun to read
	a.expect(4, 6)
	b.expect(1, 6)
	a.stop()
	s.sendFrom(user, 7, 8)
	b.expect(7, 8)
	s.send(other, 1)
	bystander.expect(1, 1)
}

// A reader without delay gets all messages, even if another reader acknowledges them at
// once.
func checkWatchTwoAcked(s *suite) {
	user, _ := s.create("u")
	a, b := s.watch(user, 0), s.watch(user, 0)
	s.send(user, 1)
	a.expect(1, 1)
	b.expect(1, 1)
	for i := 2; i <= 20; i++ {
		s.sendFrom(user, i, i)
		m := a.next()
		s.checkBodies("first reader", []parley.Message{m}, i, i)
		s.ok(parley.Ack{User: user, UpTo: m.ID})
		b.expect(i, i)
	}
}

func checkWatchUnknown(s *suite) {
	s.watch(s.name("nobody"), 0).wantEnd(parley.CodeNoSuchUser)
	s.watch(s.name("no,body"), 0).wantEnd(parley.CodeNoSuchUser)
	s.watch("", 0).wantEnd(parley.CodeNoSuchUser)
}

func checkWatchDeleted(s *suite) {
	user, _ := s.create("User")
	s.send(user, 2)
	one := s.watch(user, 0)
	two := s.watch(s.name("uSER"), 0)
	one.expect(1, 2)
	two.expect(1, 2)
	s.ok(parley.DeleteUser{Name: user})
	s.create("user") // at once: the watches were of somebody else
	s.sendFrom(user, 1, 1)
	one.wantEnd(parley.CodeNoSuchUser)
	two.wantEnd(parley.CodeNoSuchUser)
	s.watch(user, 0).expect(1, 1)
}

func checkWatchPreviousUser(s *suite) {
	user, _ := s.create("u")
	former := s.send(user, 5)
	s.ok(parley.DeleteUser{Name: user})
	s.create("u")
	ids := s.send(user, 3)
	s.watch(user, former[1]).wantEnd(parley.CodeNoSuchUser)
	s.watch(user, former[4]).wantEnd(parley.CodeNoSuchUser)
	s.watch(user, ids[0]).expect(2, 3)
}

// An ID that the cluster has not reached is refused. Otherwise the watch would wait for that
// ID, and miss all messages until then.
func checkWatchOtherCluster(s *suite) {
	user, _ := s.create("u")
	foreign := s.send(user, 1)[0] + 1<<40
	s.watch(user, foreign).wantEnd(parley.CodeBadRequest)
	for {
		r, err := s.svc.Get(s.ctx, parley.Inbox{User: user, After: foreign})
		if parley.CodeOf(err) == parley.CodeBadRequest {
			return
		}
		if err == nil {
			s.Fatalf("an inbox after an ID of another cluster: %+v", r)
		}
		s.retryLater(err, foreign)
	}
}

// Result.Last comes before all later messages, even if no message was unread.
func checkWatchLast(s *suite) {
	user, _ := s.create("u")
	empty := s.watch(user, s.inbox(user).Last)
	s.send(user, 2)
	empty.expect(1, 2)
	full := s.watch(user, s.inbox(user).Last)
	s.sendFrom(user, 3, 3)
	full.expect(3, 3)
}

func checkWatchCanceled(s *suite) {
	user, _ := s.create("u")
	w := s.watch(user, 0)
	s.send(user, 1)
	w.expect(1, 1)
	w.stop()
	if err := w.end(); !errors.Is(err, context.Canceled) {
		s.Errorf("cancelled watch ended with %v", err)
	}
	ctx, cancel := context.WithCancel(s.ctx)
	cancel()
	for m, err := range s.svc.Watch(ctx, user, 0) {
		if err == nil {
			continue // what is there already may still come
		}
		if !errors.Is(err, context.Canceled) {
			s.Errorf("watch with an ended context: %v, %v", m, err)
		}
	}
	// A consumer that has had enough stops the watch.
	s.sendFrom(user, 2, 9)
	for range s.svc.Watch(s.ctx, user, 0) {
		break
	}
}
