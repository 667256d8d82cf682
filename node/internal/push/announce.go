package push

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// announceFor is how long a password reset waits for push services. It must go on without them,
// because they may be down for days.
const announceFor = 15 * time.Second

// announceResets notifies the devices of users whose password is about to be reset, and replicates which
// resets may go on. A reset removes the devices, so it cannot use a pending delivery, which needs them.
// It waits in the state instead, and a new leader announces it again.
func (t *term) announceResets(ctx context.Context) error {
	t.mu.Lock()
	done := t.announced
	t.announced = nil
	t.mu.Unlock()
	if len(done) > 0 {
		if err := t.store(fsm.NotificationProgress{Resets: done}); err != nil {
			return err
		}
	}
	for _, report := range done {
		delete(t.announcing, report)
	}
	for _, r := range t.State.BegunResets() {
		if t.announcing[r.AnnouncedReset] {
			continue
		}
		t.announcing[r.AnnouncedReset] = true
		t.running.Go(func() {
			t.announceReset(ctx, r)
			if ctx.Err() != nil { // it was cut short, so it is left to the next leader
				return
			}
			t.mu.Lock()
			defer t.mu.Unlock()
			t.announced = append(t.announced, r.AnnouncedReset)
			pause.Notify(t.answered)
		})
	}
	return nil
}

// announceReset notifies all devices of a user, and returns when their push services have answered, or
// after announceFor. Quiet hours do not apply, and neither does it matter if the user is disabled:
// an administrator could otherwise choose a way to take over the account unnoticed.
func (s *Sender) announceReset(ctx context.Context, r fsm.BegunReset) {
	ctx, cancel := context.WithTimeout(ctx, announceFor)
	defer cancel()
	var posts sync.WaitGroup
	for _, item := range r.Devices {
		posts.Go(func() { s.notifyDirectly(ctx, item, s.newJob(jobReset, r.User, item)) })
	}
	posts.Wait()
}

// notifyDirectly sends a notification that has no pending delivery, and retries it until ctx ends.
func (s *Sender) notifyDirectly(ctx context.Context, item fsm.Item, j job) {
	device, _ := parley.ParseDevice(item.Value)
	service := s.serviceOf(device)
	if service == "" {
		return
	}
	a := s.postUntilAnswered(ctx, service, device, j)
	if a.accepted() {
		s.count(sent)
		return
	}
	s.count(lost)
	s.warn("cannot notify a device", "kind", j.Kind, "user", j.User, "service", service, "status", a.Text)
}

// composeReset returns the notification of a user's password reset, or nil if none waits for it.
func (s *Sender) composeReset(user string) *Notification {
	for _, r := range s.State.BegunResets() {
		if r.User == user {
			return &Notification{
				Tag:   parley.MessageID(r.Link), // so that no other notification replaces it
				Reset: true,
				Title: "Your password is being reset",
				Body: fmt.Sprintf("Somebody uses a link from %s to set a new password for %s. "+
					"This device is logged out, and gets no more notifications.", r.Creator, r.Name),
			}
		}
	}
	return nil
}

// postUntilAnswered retries a notification while its push service is down or overloaded, until ctx ends.
func (s *Sender) postUntilAnswered(ctx context.Context, service string, d parley.Device, j job) answer {
	for failures := 0; ; failures++ {
		s.throttles.of(service).charge(time.Now(), j.User)
		a, err := s.send(ctx, d, j, hedgeAfter)
		if !a.tookToken() {
			s.throttles.of(service).refund()
		}
		unwanted := err == nil && a.Text == ""
		if unwanted || !a.isTemporary() || !pause.For(ctx, pause.Backoff(failures, stepInterval, maxBackoff)) {
			return a
		}
	}
}
