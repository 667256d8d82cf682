package parley

import (
	"context"
	"iter"
	"sync"
)

// Subscriber is a [Service] with watches that use no goroutine while they are idle.
// A goroutine's stack would be most of the memory of an idle connection.
type Subscriber interface {
	Service
	// Subscribe starts a watch, like Watch. It may block until the node is up to date, but it does
	// not wait for messages. The caller must cancel ctx to end the subscription.
	//
	// After Next has returned nothing, ready is called once, as soon as there is a message or an
	// error. It must not block.
	Subscribe(ctx context.Context, user string, after MessageID, ready func()) Next
}

// Next returns the next message of a subscription without blocking. If there is none yet, ok is
// false and err is nil, and the caller must wait for ready before it calls again. An error ends
// the subscription. Calls must not overlap.
type Next func() (m Message, ok bool, err error)

// Ended returns a Next that always fails with err, for a subscription that could not start.
func Ended(err error) Next { return func() (Message, bool, error) { return Message{}, false, err } }

// Messages implements [Service.Watch] for a [Subscriber].
func Messages(ctx context.Context, s Subscriber, user string, after MessageID) iter.Seq2[Message, error] {
	return func(yield func(Message, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		ready := make(chan struct{}, 1)
		next := s.Subscribe(ctx, user, after, func() { ready <- struct{}{} })
		for {
			m, ok, err := next()
			switch {
			case err != nil:
				yield(Message{}, err)
				return
			case !ok:
				<-ready
			case !yield(m, nil):
				return
			}
		}
	}
}

// Subscribe subscribes to a mailbox as [Subscriber] describes. If s is not a Subscriber, it
// falls back to running Watch on a goroutine.
func Subscribe(ctx context.Context, s Service, user string, after MessageID, ready func()) Next {
	if s, ok := s.(Subscriber); ok {
		return s.Subscribe(ctx, user, after, ready)
	}
	w := &watchAdapter{ready: ready, taken: make(chan struct{}, 1)}
	go w.run(ctx, s.Watch(ctx, user, after))
	return w.next
}

// watchAdapter turns a blocking Watch into a subscription.
type watchAdapter struct {
	ready func()
	taken chan struct{} // signals that next has returned the message

	mu      sync.Mutex
	message *Message // the message that next will return
	err     error    // why the watch ended
	waiting bool     // next has returned nothing, so ready must be called
}

func (w *watchAdapter) run(ctx context.Context, messages iter.Seq2[Message, error]) {
	var end error = Errorf(CodeInterrupted, "the watch ended without a reason")
	for m, err := range messages {
		if err != nil {
			end = err
			break
		}
		w.put(&m, nil)
		select {
		case <-w.taken:
			continue
		case <-ctx.Done():
			end = context.Cause(ctx)
		}
		break
	}
	w.put(nil, end)
}

func (w *watchAdapter) put(m *Message, err error) {
	w.mu.Lock()
	w.message, w.err = m, err
	waiting := w.waiting
	w.waiting = false
	w.mu.Unlock()
	if waiting {
		w.ready()
	}
}

func (w *watchAdapter) next() (Message, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.message
	if m == nil {
		w.waiting = w.err == nil
		return Message{}, false, w.err
	}
	w.message = nil
	w.taken <- struct{}{}
	return *m, true, nil
}
