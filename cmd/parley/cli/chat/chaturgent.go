package chat

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// alarmTexts has, for each urgent message that waits for the user, how its alarm has described it.
type alarmTexts map[parley.MessageID]string

// cover reports whether an alarm has shown all of a message. The alarm of a long one has only its beginning.
func (a alarmTexts) cover(m parley.Message) bool {
	text, raised := a[m.ID]
	return raised && text == describeUrgent(m)
}

// showUrgent reads which urgent messages wait for the user, and raises an alarm for each that is not in
// known. It returns all of them.
func (c *chat) showUrgent(ctx context.Context, user string, known alarmTexts) alarmTexts {
	r, err := parley.Ask(ctx, c, parley.ListUrgent{User: user}) // the client retries until the cluster answers
	if err != nil {
		return known
	}
	var alarms []string
	waiting := make(alarmTexts)
	for _, report := range r.Reports {
		m := *report.Message
		text, raised := known[m.ID]
		if !raised {
			text = describeUrgent(m)
			alarms = append(alarms, formatTime(m.Time)+" URGENT: "+text+" -- type /confirm to take it")
			if c.interactive { // a pipe shows no alarms
				c.recent.add(m, report.Conversation)
			}
		}
		waiting[m.ID] = text
	}
	c.screen.urgent(len(waiting), alarms)
	return waiting
}

// affectsUrgent reports whether an event can change which urgent messages wait for the user.
func affectsUrgent(e *parley.Event) bool {
	return e.Kind == parley.EventUrgent || e.Kind == parley.EventResync || e.Kind == parley.EventRoomDeleted
}

// confirm confirms an urgent message in a conversation. Without one, it takes the newest message that waits
// for the user, wherever that is, or else one in the open conversation.
func (c *chat) confirm(ctx context.Context, conversation string) (answer string, err error) {
	q := parley.GetReport{Conversation: conversation, By: c.currentUser()}
	if conversation == "" {
		r, err := parley.Ask(ctx, c, parley.ListUrgent{User: q.By})
		switch {
		case err != nil:
			return "", err
		case len(r.Reports) > 0:
			newest := r.Reports[len(r.Reports)-1]
			q.Conversation, q.ID = newest.Conversation, newest.Message.ID
		case c.conversation == "":
			return "", parley.Errorf(parley.CodeBadRequest, "no urgent message waits for you")
		default:
			q.Conversation = c.conversation
		}
	}
	done, m, err := confirmUrgent(ctx, c, c.session, q)
	return "ok: " + string(done) + " " + describeUrgent(m), err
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
