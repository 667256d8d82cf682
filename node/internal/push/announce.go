package push

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/pause"
)

const (
	// announceResetFor is how long a password reset waits for push services. It must go on without them,
	// because they may be down for days.
	announceResetFor = 15 * time.Second
	// announceFor is how long a leader retries any other announcement. Waiting for a throttle does not
	// count, because a thief can make that last.
	announceFor = time.Hour
	// maxAnnouncing is how many announcements are under way to one push service, apart from those of resets.
	// Each counts only for postTimeout, or a few users with failing devices could hold up all others.
	maxAnnouncing = 256
)

// announceRate limits the announcements of one user, who could otherwise flood a push service by adding
// and removing devices. Those over the limit wait, and the oldest device goes first.
var announceRate = fair.Rate{Burst: 20, Every: 30 * time.Second}

var announcementTitles = map[fsm.AnnouncementKind]string{
	fsm.AnnounceReset:       "Your password is being reset",
	fsm.AnnounceSSOIdentity: "New SSO identity",
	fsm.AnnounceNewDevice:   "New device",
	fsm.AnnounceRemoval:     "This device was removed",
}

// startedAnnouncement says where an announcement is being sent, and since when.
type startedAnnouncement struct {
	service string
	since   time.Time
}

// announce replicates which announcements are done, and starts those that may start. Until then, an
// [fsm.Announcement] stays in the state, so a new leader sends it again.
func (t *term) announce(ctx context.Context) error {
	t.mu.Lock()
	done := t.announced
	t.announced = nil
	t.mu.Unlock()
	if len(done) > 0 {
		if err := t.store(fsm.NotificationProgress{Announced: done}); err != nil {
			return err
		}
	}
	for _, report := range done {
		delete(t.announcing, report.AnnouncementID)
	}
	if !t.early {
		t.startAnnouncements(ctx)
	}
	return nil
}

func (t *term) startAnnouncements(ctx context.Context) {
	maps.DeleteFunc(t.announceLimits, func(_ string, b fair.TokenBucket) bool {
		return b.Tokens(t.now, announceRate) == announceRate.Burst
	})
	underWay := make(map[string]int) // by push service
	busy := make(map[uint64]bool)    // by device; each gets one at a time, so that its removal comes last
	for id, started := range t.announcing {
		if time.Since(started.since) < postTimeout {
			underWay[started.service]++
		}
		busy[id.Added] = true
	}
	for _, a := range t.State.Announcements() {
		if _, started := t.announcing[a.AnnouncementID]; started {
			continue
		}
		device, _ := parley.ParseDevice(a.Device.Value)
		service := t.serviceOf(device)
		// A reset waits for no limit, or the thief whom it locks out could hold it up.
		if a.Kind != fsm.AnnounceReset && (busy[a.Added] || underWay[service] >= maxAnnouncing || !t.takeAnnounceToken(a.User)) {
			continue
		}
		t.announcing[a.AnnouncementID] = startedAnnouncement{service, time.Now()}
		underWay[service]++
		busy[a.Added] = true
		t.running.Go(func() {
			t.deliverAnnouncement(ctx, service, device, a)
			if ctx.Err() != nil { // it was cut short, so it is left to the next leader
				return
			}
			t.mu.Lock()
			defer t.mu.Unlock()
			t.announced = append(t.announced, a.Done())
			pause.Notify(t.answered)
		})
	}
}

// takeAnnounceToken reports whether announceRate allows another announcement for a user, and counts it.
func (t *term) takeAnnounceToken(user string) bool {
	bucket := t.announceLimits[user]
	wait := bucket.Take(t.now, announceRate)
	t.announceLimits[user] = bucket
	return wait == 0
}

// deliverAnnouncement returns when the device's push service has answered, or the time for retries is over.
// Quiet hours do not apply, and neither does it matter if the user is disabled: whoever takes over an
// account could otherwise arrange that nobody is told.
func (s *Sender) deliverAnnouncement(ctx context.Context, service string, d parley.Device, a fsm.Announcement) {
	retries := ctx
	if a.Kind == fsm.AnnounceReset {
		var cancel context.CancelFunc
		retries, cancel = context.WithTimeout(ctx, announceResetFor)
		defer cancel()
	}
	j := s.newJob(jobAnnounce, a.User, a.Device)
	j.Announcement = a.AnnouncementID
	switch answer := s.postUntilAnswered(retries, service, d, j); {
	case answer.accepted():
		s.count(sent)
	case answer.Text == "", ctx.Err() != nil: // it is no longer wanted, or no longer this node's task
	case a.Kind == fsm.AnnounceRemoval && !answer.isTemporary(): // devices are often removed because they do not work
	default:
		s.count(lost)
		s.warn("cannot notify a device of a change to its account",
			"user", a.User, "change", announcementTitles[a.Kind], "service", service, "status", answer.Text)
	}
}

// postUntilAnswered retries a job without a pending delivery while its push service is down or overloaded, for
// announceFor or until ctx ends.
func (s *Sender) postUntilAnswered(ctx context.Context, service string, d parley.Device, j job) answer {
	throttle := s.throttles.of(service)
	var failingFor time.Duration
	for failures := 0; ; failures++ {
		for !chargeJob(throttle, j) {
			if _, wanted := s.State.Announcement(j.Announcement); !wanted || !pause.For(ctx, stepInterval) {
				return answer{}
			}
		}
		began := time.Now()
		a, err := s.send(ctx, d, j, hedgeAfter)
		if !a.tookToken() {
			throttle.refund()
		}
		if a.accepted() {
			throttle.observe(time.Now(), d, false, a) // it may learn only now that the service has a rate limit
		}
		unwanted := err == nil && a.Text == ""
		if unwanted || !a.isTemporary() || !pause.For(ctx, pause.Backoff(failures, stepInterval, maxBackoff)) {
			return a
		}
		failingFor += time.Since(began)
		if failingFor >= announceFor {
			return a
		}
	}
}

// chargeJob reports whether a throttle allows a request for a job now, and counts it. Only a reset and the
// warning of a node that is cut off may use the part of the rate limit that is reserved for pages.
func chargeJob(th *throttle, j job) bool {
	now := time.Now()
	cannotWait := j.Kind == jobCutOff || j.Announcement.Kind == fsm.AnnounceReset
	if !cannotWait && !th.allows(now, 0, false) {
		return false
	}
	th.charge(now, j.User)
	return true
}

// postAnnouncement makes one request for an announcement. The answer is zero if it is no longer wanted.
func (s *Sender) postAnnouncement(ctx context.Context, id fsm.AnnouncementID) answer {
	a, found := s.State.Announcement(id)
	device, _ := parley.ParseDevice(a.Device.Value)
	if !found || s.serviceOf(device) == "" {
		return answer{}
	}
	n := &Notification{Tag: a.Tag, Title: announcementTitles[a.Kind], Body: a.Text, Account: true}
	if a.Count > 1 {
		n.Body += fmt.Sprintf(" This is the latest of %d such changes.", a.Count)
	}
	return s.post(ctx, device, n)
}
