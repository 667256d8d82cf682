package chat

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/alarm"
	"github.com/parley-chat/parley/internal/pause"
)

// alarms has the alarms of one login.
type alarms struct {
	alarm.Tracker
	checking sync.Mutex    // keeps an older answer of the cluster from replacing a newer one
	stale    chan struct{} // has an element if followAlarms must check again
}

func newAlarms() *alarms { return &alarms{stale: make(chan struct{}, 1)} }

// cover reports whether an alarm has shown all of a message. The alarm of a long one has only its beginning.
func (a *alarms) cover(m parley.Message) bool {
	shown := a.ShownMessage(m.ID)
	return shown != nil && describeUrgent(*shown) == describeUrgent(m)
}

func (a *alarms) checkSoon() {
	select {
	case a.stale <- struct{}{}:
	default:
	}
}

// alarmInterval is the least time between two checks of followAlarms. In a storm, events come much faster.
const alarmInterval = time.Second

// followAlarms makes the checks that checkSoon asks for, until ctx is done.
func (c *chat) followAlarms(ctx context.Context, user string) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.alarms.stale:
			c.showUrgent(ctx, user)
			pause.For(ctx, alarmInterval)
		}
	}
}

// showUrgent reads which urgent messages and alerts wait for the user, and raises an alarm for the new ones.
func (c *chat) showUrgent(ctx context.Context, user string) {
	if !c.interactive { // a pipe shows no alarms
		return
	}
	c.alarms.checking.Lock()
	defer c.alarms.checking.Unlock()
	r, err := parley.Ask(ctx, c, parley.ListUrgent{User: user}) // the client retries until the cluster answers
	if err != nil {
		return
	}
	due, deferred := c.alarms.Update(r.Alarms, time.Now())
	if deferred {
		c.alarms.checkSoon()
	}
	var lines []string
	for _, a := range due {
		m := *a.Message
		lines = append(lines, formatTime(m.Time)+" URGENT: "+describeUrgent(m)+" -- type /confirm to take it")
		c.recent.add(m, a.Conversation)
	}
	c.screen.urgent(len(r.Alarms), lines)
}

// affectsUrgent reports whether an event can change which urgent messages wait for the user.
func affectsUrgent(e *parley.Event) bool {
	return e.Kind == parley.EventUrgent || e.Kind == parley.EventResync || e.Kind == parley.EventRoomDeleted
}

// confirm confirms an urgent message, or the alerts that the last alarm of a webhook has counted.
func (c *chat) confirm(ctx context.Context, conversation string) (answer string, err error) {
	user := c.currentUser()
	chosen, err := c.chooseUrgent(ctx, user, conversation)
	if err != nil {
		return "", err
	}
	chosen = c.alarms.AsShown(chosen)
	done, err := confirmAlarm(ctx, c.session, chosen, user)
	c.alarms.Rearm(chosen)
	c.alarms.checkSoon()
	return "ok: " + string(done) + " " + describeUrgent(*chosen.Message), err
}

// chooseUrgent returns what to confirm in a conversation. Without one, it takes the newest that waits for the
// user, wherever that is, or else one in the open conversation. People come before webhooks.
func (c *chat) chooseUrgent(ctx context.Context, user, conversation string) (*parley.Alarm, error) {
	if conversation != "" {
		return findUrgent(ctx, c, parley.GetReport{Conversation: conversation, By: user})
	}
	r, err := parley.Ask(ctx, c, parley.ListUrgent{User: user})
	switch {
	case err != nil:
		return nil, err
	case len(r.Alarms) == 0 && c.conversation == "":
		return nil, parley.Errorf(parley.CodeBadRequest, "no urgent message waits for you")
	case len(r.Alarms) == 0:
		return c.chooseUrgent(ctx, user, c.conversation)
	}
	waiting := r.Alarms
	if firstWebhook := slices.IndexFunc(waiting, func(a parley.Alarm) bool { return a.Alerts > 0 }); firstWebhook > 0 {
		waiting = waiting[:firstWebhook]
	}
	return new(slices.MaxFunc(waiting, func(a, b parley.Alarm) int { return cmp.Compare(a.Message.ID, b.Message.ID) })), nil
}

// activeEvery is the least time between two reports that the user is at the terminal.
const activeEvery = 30 * time.Second

// noteActive tells the cluster that a person has just typed, and so would see an urgent message.
func (c *chat) noteActive(ctx context.Context) {
	user := c.currentUser()
	if !c.interactive || user == "" || time.Since(c.lastActive) < activeEvery {
		return
	}
	c.lastActive = time.Now()
	ctx, cancel := context.WithTimeout(ctx, time.Second) // the next command waits for this
	defer cancel()
	_, _ = c.Get(ctx, parley.Presence{Conversation: user, By: user, Active: true}) // at worst, a message escalates early
}
