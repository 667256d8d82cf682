package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// alertPostTo returns the message that the gateway makes of a post of Alertmanager.
func alertPostTo(room, group, text string, alerts []parley.Alert) parley.Send {
	values := map[string]string{
		parley.AttrKind:   parley.KindNotice,
		parley.AttrKey:    group,
		parley.AttrAlert:  parley.AlertResolved,
		parley.AttrAlerts: parley.FormatAlerts(alerts),
	}
	for _, a := range alerts {
		if a.State != parley.AlertStateResolved {
			values[parley.AttrAlert] = parley.AlertFiring
		}
		if a.State == parley.AlertStateUrgent {
			values[parley.AttrUrgent] = "true"
		}
	}
	return parley.Send{To: room, Body: text, Attributes: parley.MakeAttributes(values)}
}

// monitoring is the room #ops of ann and bob, with ann's urgent webhooks a and b.
type monitoring struct {
	*script
	between string // a line that runs after each post, such as "restart"
	webhook string // which of the two posts
}

func newMonitoring(t *testing.T, between string) *monitoring {
	m := &monitoring{script: newScript(t), between: between, webhook: "a"}
	m.must("register ann v")
	m.must("register bob v")
	m.must("as ann 1.0 1.0 room ann #ops open 0")
	m.must("as bob 2.0 2.0 role bob #ops _ member")
	m.must("as ann 1.0 1.0 urgenttoken ann a 1 _ #ops")
	m.must("as ann 1.0 1.0 urgenttoken ann b 1 _ #ops")
	return m
}

func (m *monitoring) must(line string) string {
	m.t.Helper()
	answer := m.line(line)
	if !strings.HasPrefix(answer, "ok") {
		m.t.Fatalf("%.200s: %s", line, answer)
	}
	if m.between != "" {
		m.line(m.between)
	}
	return answer
}

// wait lets time pass, and applies an entry, by which the state learns of it.
func (m *monitoring) wait(duration string) {
	m.line("time " + duration)
	m.must("as ann 1.0 1.0 mark ann #ops 0")
}

// post posts alerts in the format of parley.AttrAlerts.
func (m *monitoring) post(group, alerts, text string) string {
	m.t.Helper()
	return m.must(fmt.Sprintf("as #ops 3.0 %s alerts #ops %s %s %s", m.webhook, group, strings.ReplaceAll(alerts, " ", "+"), text))
}

// messages returns the newest versions of the webhooks' messages.
func (m *monitoring) messages() (all []parley.Message) {
	for q := (parley.History{By: "ann", Of: "#ops", After: 1}); ; {
		page := m.f.history(q)
		for _, message := range page.Messages {
			if message.Attributes.Get(parley.AttrHook) != "" && message.Attributes.IsText() {
				all = append(all, message)
			}
			q.After = message.ID
		}
		if !page.More {
			return all
		}
	}
}

// confirm lets bob confirm the ith message.
func (m *monitoring) confirm(i int) {
	m.t.Helper()
	m.must(fmt.Sprintf("as bob 2.0 2.0 say confirm %d.0 bob #ops", m.messages()[i].ID.Index()))
}

func (m *monitoring) isOpen(id parley.MessageID) bool {
	return m.f.st.isOpen(&alertMessage{id: id, Paged: make([]trackedAlert, 1)})
}

// shows checks the messages of the room. Each is its text, followed by "red" if it is shown as firing,
// and by "open" or "ended" if it is urgent.
func (m *monitoring) shows(want ...string) {
	m.t.Helper()
	var got []string
	for _, message := range m.messages() {
		text := strings.Replace(message.Body, "Continued in another message.\n", "continued: ", 1)
		if message.Attributes.Get(parley.AttrAlert) == parley.AlertFiring {
			text += ", red"
		}
		if m.isOpen(message.ID) {
			text += ", open"
		} else if message.Attributes.Urgent() {
			text += ", ended"
		}
		if message.Attributes.Get(parley.AttrAlerts) != "" {
			m.t.Errorf("the list of alerts is stored: %q", message.Attributes)
		}
		got = append(got, text)
	}
	if !slices.Equal(got, want) {
		m.t.Fatalf("the room shows\n%q, want\n%q", got, want)
	}
}

var alertCases = map[string]func(m *monitoring){
	"an outage pages once, and its end stops that": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.post("g", "a,u,10,0", "down")
		m.post("g", "a,u,10,0", "still down")
		m.shows("still down, red, open")
		m.post("g", "a,r,10,20", "up")
		m.shows("up, ended")
		if got := m.f.st.urgentMessage(m.messages()[0].ID).Outcome.State; got != parley.UrgentResolved {
			m.t.Errorf("the outcome is %v", got)
		}
		m.post("g", "a,u,30,0", "down again")
		m.shows("up, ended", "down again, red, open")
	},
	"a repeat pages again if nobody has confirmed": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.wait("31m")
		m.line("lead")
		m.post("g", "a,u,10,0", "down")
		m.shows("continued: down, ended", "down, red, open")
	},
	"a confirmed outage never pages again, not even after a false end": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.confirm(0)
		m.wait("31m")
		m.post("g", "a,u,10,0", "down")
		m.shows("down, red, ended")
		m.post("g", "a,r,10,20", "up")
		m.post("g", "a,u,10,0", "down")
		m.shows("up, ended", "down, red")
		m.post("g", "a,u,30,0", "another outage")
		m.shows("up, ended", "continued: down", "another outage, red, open")
	},
	"a cancellation is no confirmation": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.must(fmt.Sprintf("as ann 1.0 1.0 say cancel %d.0 ann #ops", m.messages()[0].ID.Index()))
		m.post("g", "a,u,10,0", "down")
		m.shows("continued: down, ended", "down, red, open")
	},
	"the webhook of a disabled creator pages and resolves": func(m *monitoring) {
		m.post("ga", "a,u,10,0", "a")
		m.must("as admin disable ann")
		m.post("gb", "b,u,10,0", "b")
		m.shows("a, red, open", "b, red, open")
		m.post("ga", "a,r,10,20", "up")
		m.shows("up, ended", "b, red, open")
	},
	"a late confirmation counts": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.wait("31m")
		m.confirm(0)
		m.post("g", "a,u,10,0", "down")
		m.shows("down, red, ended")
	},
	"without a start, the end separates two outages": func(m *monitoring) {
		m.post("g", "a,u,0,0", "down")
		m.confirm(0)
		m.post("g", "a,u,0,0", "down")
		m.post("g", "a,r,0,0", "up")
		m.post("g", "a,u,0,0", "down")
		m.shows("up, ended", "down, red, open")
	},
	"each webhook has its own alerts": func(m *monitoring) {
		m.post("g", "a,u,10,0", "first")
		m.confirm(0)
		m.webhook = "b"
		m.post("g", "a,u,10,0", "second")
		m.webhook = "a"
		m.post("g", "a,r,10,20", "up")
		m.shows("up, ended", "second, red, open")
	},
	"more alerts page in a new message, and each message stops with its own": func(m *monitoring) {
		m.post("g", "a,u,10,0", "one")
		m.post("g", "a,u,10,0 b,u,11,0 c,u,11,0", "three")
		m.shows("continued: one, open", "three, red, open")
		m.post("g", "a,r,10,20 b,r,11,20 c,u,11,0", "c")
		m.shows("continued: one, ended", "c, red, open")
		m.post("other", "c,r,11,21", "up")
		m.shows("continued: one, ended", "up, ended")
	},
	"alerts of another severity neither page nor keep a message open": func(m *monitoring) {
		m.post("g", "b,f,10,0", "warning")
		m.post("g", "a,u,11,0 b,f,10,0", "both")
		m.post("g", "a,r,11,20 b,f,10,0 c,f,12,0", "warnings")
		m.shows("continued: warning", "warnings, red, ended")
	},
	"an alert that fires again after a false end keeps its message open": func(m *monitoring) {
		m.post("g", "a,u,10,0 b,u,10,0", "both")
		m.post("g", "a,r,10,20 b,u,10,0", "b")
		m.post("g", "a,u,10,0 b,u,10,0", "both")
		m.post("g", "a,u,10,0 b,r,10,30", "a")
		m.shows("a, red, open")
	},
	"the end of an earlier outage changes nothing": func(m *monitoring) {
		m.post("g", "a,u,30,0 b,u,30,0", "down")
		m.post("g", "a,r,10,20", "up")
		m.shows("down, red, open")
		m.post("g", "a,r,10,20 b,r,30,40", "b is up")
		m.shows("down, red, open", "b is up")
	},
	"the late end of an earlier outage stops the message of that outage": func(m *monitoring) {
		m.post("g", "a,u,10,0", "first")
		m.post("g", "a,u,30,0", "second")
		m.post("g", "a,r,10,20", "first is over")
		m.shows("continued: first, ended", "second, red, open")
	},
	"an Alertmanager that is a whole outage behind does not show the next one as resolved": func(m *monitoring) {
		m.post("g", "a,u,30,0", "second")
		m.post("g", "a,u,10,0", "first")
		m.post("g", "a,r,10,20", "first is over")
		m.shows("continued: second, open", "first, red, ended")
		m.post("g", "a,r,30,40", "up")
		m.shows("continued: second, ended", "up, ended")
	},
	"two sites with the same group do not overwrite each other": func(m *monitoring) {
		m.post("g", "e,f,10,0", "eu")
		m.post("g", "a,f,10,0", "us")
		m.post("g", "a,r,10,20", "us is up")
		m.shows("eu, red", "us is up")
	},
	"an edited route keeps the message": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.post("new", "a,u,10,0", "down")
		m.post("new", "a,r,10,20", "up")
		m.shows("up, ended")
	},
	"a group that is split hides no alert": func(m *monitoring) {
		m.post("g", "a,u,10,0 b,u,10,0", "both")
		m.post("ga", "a,r,10,20", "a is up")
		m.shows("both, red, open", "a is up")
		m.post("gb", "b,r,10,21", "b is up")
		m.shows("b is up, ended", "a is up")
	},
	"groups that are merged leave one red message": func(m *monitoring) {
		m.post("ga", "a,f,10,0", "a")
		m.post("gb", "b,f,10,0", "b")
		m.post("g", "a,f,10,0 b,f,10,0", "both")
		m.shows("continued: a", "both, red")
	},
	"two Alertmanagers that both send make one message": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down at am1")
		m.post("g", "a,u,10,0", "down at am2")
		m.post("g", "a,r,10,20", "up at am1")
		m.post("g", "a,r,10,20", "up at am2")
		m.shows("up at am1, ended")
	},
	"an alert that vanishes is not called resolved": func(m *monitoring) {
		m.post("g", "a,u,10,0 b,u,10,0", "both")
		m.post("g", "a,r,10,20", "up")
		m.shows("Alerts that were not reported as resolved, and may be silenced: 1.\nup, open")
	},
	"a message without edits left is continued": func(m *monitoring) {
		for i := range maxEdits + 2 {
			m.post("g", "a,u,10,0", fmt.Sprint("@bob ", i))
		}
		m.shows("continued: @bob 20, open", "@bob 21, red")
		if got := m.messages()[0].Attributes.Get(parley.AttrMentions); got != "bob" {
			m.t.Errorf("the continued message mentions %q", got)
		}
		if u := m.f.st.urgentMessage(m.messages()[0].ID); !u.names("bob") {
			m.t.Errorf("the continued message pages %+v", u.Named)
		}
		m.post("g", "a,r,10,20", "up")
		m.shows("continued: @bob 20, ended", "up")
	},
	"a message is continued also if edits have no space left": func(m *monitoring) {
		m.must("limits 0 0 4000 0 0 0")
		for _, text := range []string{"a*1500", "b*1500", "c*1500", "d*1500"} {
			m.post("g", "a,f,10,0", text)
		}
		m.shows("continued: "+strings.Repeat("c", 170), strings.Repeat("d", 1500)+", red")
	},
	"an outage stays confirmed, and ends, after the room has dropped its message": func(m *monitoring) {
		m.must("as ann 1.0 1.0 setroom ann #ops open 2")
		m.post("ga", "a,u,10,0", "a")
		m.confirm(0)
		m.post("gb", "b,u,10,0", "b")
		b := m.messages()[0].ID
		m.post("gc", "c,f,10,0", "c")
		m.post("ga", "a,u,10,0", "a")
		m.shows("c, red", "a, red")
		m.post("gb", "b,r,10,20", "up")
		if m.isOpen(b) {
			m.t.Error("the dropped message is still open")
		}
	},
	"a deleted message is neither edited nor continued": func(m *monitoring) {
		m.post("g", "a,f,10,0", "secret")
		m.must(fmt.Sprintf("as ann 1.0 1.0 say redaction %d.0 ann #ops", m.messages()[0].ID.Index()))
		m.post("g", "a,f,10,0", "down")
		m.shows("down, red")
		if all := m.line("assent ann #ops 0 0 0"); strings.Contains(all, "kind=edit") {
			m.t.Error(all)
		}
	},
	"a refused post is not remembered": func(m *monitoring) {
		m.must("limits 10 0 0 0 0 0")
		m.line("as #ops 3.0 a alerts #ops g a,u,10,0 x*11")
		m.post("g", "a,u,10,0", "down")
		m.shows("down, red, open")
	},
}

func TestAlerts(t *testing.T) {
	t.Parallel()
	for name, run := range alertCases {
		for _, between := range []string{"", "restart"} {
			t.Run(name+"/"+between, func(t *testing.T) { run(newMonitoring(t, between)) })
		}
	}
}

func TestAPostAtTheQuotaSaysSoAndPagesLater(t *testing.T) {
	t.Parallel()
	m := newMonitoring(t, "")
	for i := range urgentQuota(0) {
		m.webhook = []string{"a", "b"}[i%2]
		m.post("g", fmt.Sprintf("%x,u,10,0", i), "down")
	}
	const warning = "Could not page: the creator of this webhook has too many unconfirmed urgent messages."
	for range 2 {
		answer := m.post("g", "fff,u,10,0", "too many")
		last := m.messages()[urgentQuota(0):]
		if !strings.Contains(answer, warning) || len(last) != 1 || last[0].Body != warning+"\ntoo many" || last[0].Attributes.Urgent() {
			t.Fatalf("the answer is %q, and the room ends with %+v", answer, last)
		}
	}
	m.confirm(0)
	m.post("g", "fff,u,10,0", "too many")
	if all := m.messages(); !m.isOpen(all[len(all)-1].ID) {
		t.Errorf("the repeat has not paged: %+v", all[len(all)-1])
	}
}

// manyAlerts returns parley.MaxAlerts alerts in one state, whose fingerprints differ for each group.
func manyAlerts(group int, state parley.AlertState) string {
	alerts := make([]parley.Alert, parley.MaxAlerts)
	for i := range alerts {
		alerts[i] = parley.Alert{Fingerprint: uint64(group<<32 | i), State: state, StartsAt: 10}
	}
	return parley.FormatAlerts(alerts)
}

func TestRememberedAlertsHaveAQuota(t *testing.T) {
	t.Parallel()
	m := newMonitoring(t, "")
	m.post("open", manyAlerts(0, parley.AlertStateUrgent), "open")
	for group := 1; group <= 30; group++ {
		m.post("g", manyAlerts(group, parley.AlertStateUrgent), "confirmed")
		m.confirm(group)
	}
	used := m.f.st.alerts.bytes
	m.line("restart")
	if used > maxWebhookAlerts || used < maxWebhookAlerts*9/10 || m.f.st.alerts.bytes != used {
		t.Errorf("the alerts use %d bytes, and %d after a restart; the quota is %d", used, m.f.st.alerts.bytes, maxWebhookAlerts)
	}
	m.post("open", manyAlerts(0, parley.AlertStateResolved), "up")
	m.post("g", manyAlerts(30, parley.AlertStateUrgent), "confirmed")
	m.post("g", manyAlerts(1, parley.AlertStateUrgent), "forgotten")
	if all := m.messages(); len(all) != 32 || m.isOpen(all[0].ID) || !m.isOpen(all[31].ID) {
		t.Errorf("%d messages; want the first one resolved, and only the oldest confirmed group to page again", len(all))
	}
}

func TestAFullClusterKeepsTheAlertsOfEachWebhook(t *testing.T) {
	for _, c := range []struct{ own, total, want int }{
		{0, maxAlerts/2 - 1, maxWebhookAlerts},
		{0, maxAlerts / 2, 16 << 10},
		{500_000, maxAlerts / 2, 500_000},
		{100, maxAlerts, 100},
	} {
		if got := alertQuota(c.own, c.total); got != c.want {
			t.Errorf("alertQuota(%d, %d) = %d, want %d", c.own, c.total, got, c.want)
		}
	}
}

func TestAlertsAreForgottenWithTheirWebhook(t *testing.T) {
	t.Parallel()
	for _, removal := range []string{"as ann 1.0 1.0 revoke ann a", "as ann 1.0 1.0 unroom ann #ops", "as ann 1.0 1.0 delete ann"} {
		m := newMonitoring(t, "")
		m.post("g", "a,u,10,0", "down")
		m.must(removal)
		used := m.f.st.alerts.bytes
		m.line("restart")
		if used != 0 || m.f.st.alerts.bytes != 0 {
			t.Errorf("%s: the alerts use %d bytes, and %d after a restart", removal, used, m.f.st.alerts.bytes)
		}
	}
}

// TestRandomAlertsAreShownAndPaged posts what Alertmanager would while routes change at random. After
// each post, its firing alerts are open or confirmed. In the end, nothing is red or open.
func TestRandomAlertsAreShownAndPaged(t *testing.T) {
	t.Parallel()
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := newMonitoring(t, "")
		var startsAt [5]int // of each alert's outage; 0 while it does not fire
		var pagedBy [5]parley.MessageID
		confirmed := make(map[parley.MessageID]bool)
		post := func(now int, group string, fires func(alert int) (listed, firing bool)) {
			var entries []string
			var unhandled []int
			for alert := range startsAt {
				switch listed, firing := fires(alert); {
				case listed && firing:
					if startsAt[alert] == 0 {
						startsAt[alert], pagedBy[alert] = now, 0
					}
					entries = append(entries, fmt.Sprintf("%d,u,%d,0", alert, startsAt[alert]))
					if !confirmed[pagedBy[alert]] && !m.isOpen(pagedBy[alert]) {
						unhandled = append(unhandled, alert)
					}
				case listed && startsAt[alert] != 0:
					entries = append(entries, fmt.Sprintf("%d,r,%d,%d", alert, startsAt[alert], now))
					startsAt[alert] = 0
				}
			}
			if entries == nil {
				return
			}
			m.post(group, strings.Join(entries, " "), fmt.Sprint(now))
			id := parley.MessageID(position(m.l.index, 0))
			if m.isOpen(id) != (unhandled != nil) {
				t.Fatalf("seed %d, step %d: %q should page for %v", seed, now, entries, unhandled)
			}
			for _, alert := range unhandled {
				pagedBy[alert] = id
			}
		}
		for now := 1; now < 80; now++ {
			m.wait("4m")
			mask := random.IntN(1 << len(startsAt))
			post(now, fmt.Sprint(mask), func(alert int) (bool, bool) { return mask&(1<<alert) != 0, random.IntN(4) > 0 })
			if id := pagedBy[random.IntN(len(pagedBy))]; random.IntN(4) == 0 && m.isOpen(id) {
				m.must(fmt.Sprintf("as bob 2.0 2.0 say confirm %d.0 bob #ops", id.Index()))
				confirmed[id] = true
			}
		}
		post(80, "all", func(int) (bool, bool) { return true, false })
		for _, message := range m.messages() {
			if message.Attributes.Get(parley.AttrAlert) == parley.AlertFiring || m.isOpen(message.ID) {
				t.Fatalf("seed %d: all is resolved, but the room has %+v", seed, message)
			}
		}
	}
}
