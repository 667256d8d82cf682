package irc

import (
	"context"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/alarm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport"
)

// confirmWord is the text that confirms an urgent message. It is a message and no IRC command, because many
// clients refuse to send commands that they do not know.
const confirmWord = "!confirm"

func isConfirmWord(text string) bool { return strings.EqualFold(strings.TrimSpace(text), confirmWord) }

// confirm confirms the open urgent message of a conversation, or the alerts of one of its webhooks. It returns
// the reply to the client.
func (c *conn) confirm(to string) line {
	found, err := c.get(parley.GetReport{Conversation: to, By: c.nick})
	switch {
	case err != nil || found.Code != parley.CodeOK && found.Reason != parley.ReasonNoSuchReport:
		return c.sendRefusal("PRIVMSG", to, found, err)
	case found.Code != parley.CodeOK:
		return c.numeric("NOTICE", "No urgent message waits in "+to+".")
	case found.Reports[0].State != parley.UrgentOpen:
		return c.numeric("NOTICE", "No urgent message waits in "+to+". The last one: "+found.Reports[0].Outcome.String()+".")
	}
	shown := c.mail.alarm.raised.AsShown(&found.Reports[0].Alarm)
	m := shown.Message
	r, err := c.do(shown.Confirmation(c.nick))
	c.mail.alarm.raised.Rearm(shown)
	c.mail.checkUrgent()
	switch {
	case parley.ReasonOf(err) == parley.ReasonUrgentMessageEnded:
		return c.numeric("NOTICE", "Nothing was confirmed, because it has just ended, or somebody else was faster.")
	case parley.ReasonOf(err) == parley.ReasonAlertsPageAgain:
		return c.numeric("NOTICE", "Nothing was confirmed, because newer alerts page now. Say "+confirmWord+" again to take those.")
	case err != nil || r.Code != parley.CodeOK:
		return c.sendRefusal("PRIVMSG", to, r, err)
	case fold(m.From) == c.key:
		return c.numeric("NOTICE", "You have canceled: "+stripLineBreaks(m.Body))
	}
	return c.numeric("NOTICE", "You have confirmed: "+stripLineBreaks(m.Body))
}

// urgentPrefix returns what precedes the text of an urgent message. Only a live one asks for a confirmation,
// because an older one may have ended. If that still waits for the user, raiseAlarms says so.
func urgentPrefix(how delivery) string {
	if how == deliveryLive {
		return "(urgent, reply " + confirmWord + " to take it) "
	}
	return "(urgent) "
}

// urgentAlarm tells a client when an urgent message becomes one for its user. The message itself need not
// highlight that user, who may be on call, be only invited, or get it by an escalation. The fields are
// guarded by mailWatcher.mu.
type urgentAlarm struct {
	running bool          // a goroutine is checking, or rests after that
	stale   bool          // it must check again
	raised  alarm.Tracker // what the client has been told of; it has its own lock

	lastActive time.Time // when the cluster was last told that a person uses this client
}

const (
	// alarmInterval is the least time between two checks, because each answer of a push service is an event.
	alarmInterval = time.Second
	// activeEvery is the least time between two reports that a person uses the client.
	activeEvery = 30 * time.Second
)

// checkUrgent looks for new urgent messages for the user. It does not wait for the cluster.
func (m *mailWatcher) checkUrgent() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.alarm.stale = true
	if m.alarm.running || m.ended {
		return
	}
	m.alarm.running = true
	m.acks.Go(func() {
		for m.takeStale() {
			m.raiseAlarms()
			pause.For(m.c.ctx, alarmInterval)
		}
	})
}

// takeStale reports whether another check is needed. If not, the goroutine that checks must end.
func (m *mailWatcher) takeStale() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.alarm.running, m.alarm.stale = m.alarm.stale && m.c.ctx.Err() == nil, false
	return m.alarm.running
}

// raiseAlarms sends a NOTICE for each urgent message for the user that the client has not been told of.
func (m *mailWatcher) raiseAlarms() {
	c := m.c
	var r parley.Result
	err := transport.Retry(c.ctx, func() (err error) {
		r, err = parley.Ask(c.ctx, c.login.Load().svc, parley.ListUrgent{User: c.nick})
		return err
	})
	if err != nil {
		return
	}
	due, deferred := m.alarm.raised.Update(r.Alarms, time.Now())
	if deferred {
		m.checkUrgent()
	}
	for _, a := range due {
		urgent := a.Message
		from := nickOf(urgent.From)
		if strings.HasPrefix(a.Conversation, "#") && urgent.From != a.Conversation {
			from += " in " + a.Conversation
		}
		c.send(c.numeric("NOTICE", c.currentNick()+": urgent, from "+from+": "+stripLineBreaks(urgent.Body)))
		c.send(c.numeric("NOTICE", "To take it: /msg "+a.Conversation+" "+confirmWord))
	}
}

// noteActive tells the cluster that a person has just written, and so would see an urgent message. It does
// not wait for the cluster.
func (m *mailWatcher) noteActive() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ended || time.Since(m.alarm.lastActive) < activeEvery {
		return
	}
	m.alarm.lastActive = time.Now()
	c := m.c
	m.acks.Go(func() {
		ctx, cancel := context.WithTimeout(c.ctx, c.g.cfg.CommandTimeout)
		defer cancel()
		active := parley.Presence{Conversation: c.nick, By: c.nick, Active: true}
		_, _ = c.login.Load().svc.Get(ctx, active) // at worst, an urgent message escalates early
	})
}
