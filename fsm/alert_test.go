package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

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

func (m *monitoring) wait(duration string) { m.must("pass " + duration) }

// post posts alerts as alertPostTo reads them.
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

func (m *monitoring) stateOf(id parley.MessageID) parley.UrgentState {
	for _, report := range m.f.getReport(parley.GetReport{By: "ann", Conversation: "#ops", ID: id}).Reports {
		return report.State
	}
	return ""
}

func (m *monitoring) isOpen(id parley.MessageID) bool {
	return id != 0 && m.stateOf(id) == parley.UrgentOpen
}

// shows checks the messages of the room. Each is its text, followed by "red" if it is shown as firing,
// and by "open" if one of its alerts pages, or else by "ended" if it is urgent.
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
		if got := m.stateOf(m.messages()[0].ID); got != parley.UrgentResolved {
			m.t.Errorf("the outcome is %v", got)
		}
		m.post("g", "a,u,30,0", "down again")
		m.shows("up, ended", "down again, red, open")
	},
	"an alert goes on paging if nobody has confirmed": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.wait("31m")
		m.post("g", "a,u,10,0", "down")
		m.shows("down, red, open")
	},
	"a confirmed outage does not page again, not even after a false end": func(m *monitoring) {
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
	"an alert cannot be canceled": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.want(fmt.Sprintf("as ann 1.0 1.0 say cancel %d.0 ann #ops", m.messages()[0].ID.Index()), "cannot be canceled")
		m.post("g", "a,u,10,0", "down")
		m.shows("down, red, open")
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
	"an alert that fires again after a false end pages anew": func(m *monitoring) {
		m.post("g", "a,u,10,0 b,u,10,0", "both")
		m.post("g", "a,r,10,20 b,u,10,0", "b")
		m.post("g", "a,u,10,0 b,u,10,0", "both")
		m.post("g", "a,u,10,0 b,r,10,30", "a")
		m.shows("continued: b, open", "a, red, open")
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
		m.shows("continued: @bob 20, open", "@bob 21, red, open")
		if got := m.messages()[0].Attributes.Get(parley.AttrMentions); got != "bob" {
			m.t.Errorf("the continued message mentions %q", got)
		}
		m.want("waiting bob", "alert a")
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
	"an alert whose message did not fit gets one with its next post": func(m *monitoring) {
		m.must("limits 10 0 0 0 0 0")
		m.post("g", "a,u,10,0", "x*11")
		m.want("waiting bob", "alert a")
		m.post("g", "a,u,10,0", "down")
		m.shows("down, red, open")
	},
	"an end without a text keeps the text, and posts nothing for an unknown alert": func(m *monitoring) {
		m.post("g", "a,u,0,0", "down")
		m.post("g", "a,r,0,0", "")
		m.post("g", "b,r,0,0", "")
		m.shows("down, ended")
	},
	"an end that cannot be trusted stops nothing": func(m *monitoring) {
		m.post("g", "a,u,10,0", "down")
		m.post("g", "a,?,10,0", "unknown")
		m.shows("unknown, red, open")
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

// manyAlerts returns parley.MaxAlerts alerts in one state, whose fingerprints differ for each group.
func manyAlerts(group int, state parley.AlertState) string {
	alerts := make([]string, parley.MaxAlerts)
	for i := range alerts {
		alerts[i] = fmt.Sprintf("%d-%d,%c,10,0", group, i, state)
	}
	return strings.Join(alerts, " ")
}

func TestFullTableForgetsNoAlertThatMayPage(t *testing.T) {
	t.Parallel()
	m := newMonitoring(t, "")
	m.post("g", manyAlerts(-1, parley.AlertStateFiring), "these give way")
	for group := range maxWebhookAlerts / parley.MaxAlerts {
		m.post("g", manyAlerts(group, parley.AlertStateUrgent), "down")
	}
	m.want("list bob #ops", "5000 firing, 5000 unconfirmed")
	m.want("by bob confirm #ops all", "count=5000")

	m.post("g", "x,u,10,0", "down")
	m.want("stream bob", "alert x")
	m.post("g", "y,u,10,0", "down")
	m.line("restart")
	m.want("list bob #ops", "5001 firing, 1 unconfirmed\nalert y: paging")
	m.want("by bob confirm #ops bob", "the alerts that page now are newer")
	m.want("by bob confirm #ops all", "count=1")

	m.post("g", manyAlerts(0, parley.AlertStateResolved), "up")
	m.post("g", "x,u,10,0 y,u,10,0", "down")
	m.want("list bob #ops", "4002 firing, 2 unconfirmed")
}

func TestAFullClusterKeepsTheAlertsOfEachWebhook(t *testing.T) {
	for _, c := range []struct{ own, inRoom, total, want int }{
		{0, 0, maxAlerts/2 - 1, maxWebhookAlerts},
		{0, 0, maxAlerts / 2, fewWebhookAlerts},
		{0, manySharedAlerts, manySharedAlerts, fewWebhookAlerts},
		{3000, 3000, maxAlerts / 2, 3000},
		{10, 10, maxAlerts, 10},
	} {
		if got := alertQuota(c.own, c.inRoom, c.total); got != c.want {
			t.Errorf("%+v: the quota is %d", c, got)
		}
	}
}

// A loop must neither push out what people have written, nor fill the disk, and yet each outage must page.
func TestLoopOfTriggerAndResolveIsBounded(t *testing.T) {
	t.Parallel()
	const retention, rounds = 1000, 2 * maxWebhookAlerts
	for name, format := range map[string]string{
		"one key":    "k,%[1]c,0,0",
		"new starts": "k,%c,%d,0",
		"new keys":   "k%[2]d,%[1]c,0,0",
	} {
		for _, diskFull := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", diskFull), func(t *testing.T) {
				s := newScript(t)
				s.must("register Ann v", "register Bob v", fmt.Sprint("by ann room ann #ops open ", retention))
				for range retention {
					s.must("by ann send Ann #ops history")
				}
				s.must("by bob role bob #ops _ member", "by bob urgenttoken bob a 1 _ #ops")
				s.l.setLimits(Limits{DiskFull: diskFull})
				var sizes []int
				for i := 1; i <= rounds; i++ {
					for pages, state := range slices.Backward([]parley.AlertState{parley.AlertStateResolved, parley.AlertStateUrgent}) {
						s.must(fmt.Sprintf("as #ops 3.0 a alerts #ops g "+format+" %[1]c", state, i))
						if got := len(s.f.PagingTables()); got != pages {
							t.Fatalf("round %d, state %c: %d tables page", i, state, got)
						}
					}
					if i%(rounds/2) == 0 {
						_, backup := backUp(s.l, nil)
						sizes = append(sizes, len(backup))
					}
				}
				evicted := s.f.st.directory.get("#ops").removed
				if sizes[1] > sizes[0]+sizes[0]/50 || evicted > retention/16 || diskFull && evicted > 0 {
					t.Errorf("the state has grown from %d to %d bytes, and %d messages were evicted", sizes[0], sizes[1], evicted)
				}
			})
		}
	}
}

func TestNoticesAboutPagingHaveAQuota(t *testing.T) {
	s := newOpsScript(t)
	for range 3 * maxPagingNotices {
		s.must("by bob urgenttoken bob a 1 _ #ops")
		s.want("by bob revoke bob a", "was revoked")
	}
	s.must("by ann urgenttoken ann b 1 _ #ops", "by ann revoke ann b")
	if n := s.f.st.directory.get("#ops").count(); n != maxPagingNotices+1 {
		t.Errorf("the room has %d notices, want %d about Bob and one about Ann", n, maxPagingNotices)
	}
}

func TestRoomIsToldOfEachOutageThatReachesNobody(t *testing.T) {
	m := newMonitoring(t, "restart")
	m.post("g", "a,u,10,0", "down")
	m.must("judge")
	m.want("notices ann #ops", "reaches nobody")
	m.post("g", "a,r,10,20", "up")
	m.post("g", "b,u,10,0", "down")
	m.must("judge")
	if got := m.line("notices ann #ops"); got != "" {
		t.Errorf("a second notice comes at once: %s", got)
	}
	m.wait("15m")
	m.must("judge")
	m.want("notices ann #ops", "reaches nobody")
}

func TestNoEverydayActionSilencesAnAlertUnnoticed(t *testing.T) {
	const post = "as #ops 3.0 a urgent _ #ops "
	for name, c := range map[string]struct {
		lines       []string
		query, want string
	}{
		"whoever has confirmed an alert without a key leaves": {
			[]string{post + "down", "by cy say confirm last Cy #ops", "by cy role cy #ops _ nobody"},
			"list ann #ops", "down: paging",
		},
		"its only possible recipient is disabled": {
			[]string{"by ann setroom ann #ops moderators-mention-all 0", post + "@cy down", "as admin disable cy"},
			"notices ann #ops", "the person it named has gone",
		},
		"its expired webhook is replaced": {
			[]string{post + "down", "pass 1h", "by bob urgenttoken bob b 1 _ #ops"},
			"list ann #ops", "down: paging",
		},
		"its expired webhook is replaced while it flaps": {
			[]string{
				"pass 59m", post + "down", "by cy say confirm last Cy #ops", post + "down", "by cy say confirm last Cy #ops",
				post + "down", "pass 1m", "by bob urgenttoken bob b 1 _ #ops",
			},
			"list ann #ops", "down: flapping",
		},
		"the message of an earlier outage is deleted": {
			[]string{post + "down", "by cy say confirm last Cy #ops", post + "down", "by ann say redaction 8.0 Ann #ops"},
			"list ann #ops", "down: paging",
		},
		"the message of an earlier outage is confirmed": {
			[]string{post + "down", "by cy say confirm last Cy #ops", post + "down"},
			"by ann say confirm 8.0 Ann #ops", "the alerts that page now are newer",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newOpsScript(t)
			s.must("register Cy v", "by cy role cy #ops _ member", "by bob urgenttoken bob a 1 1h #ops")
			s.must(c.lines...)
			s.want(c.query, c.want)
		})
	}
}

func TestATakeoverDoesNotHideAnExpiredWebhookFromALockout(t *testing.T) {
	s := newOpsScript(t)
	s.must("by ann urgenttoken ann a 1 1h #ops", "as #ops 3.0 a urgent _ #ops down", "pass 1h")
	s.must("by bob urgenttoken bob b 1 _ #ops", "by ann adopt #ops b", "by ann revoke ann _")
	if got := s.line("list bob #ops"); strings.Contains(got, "down: paging") {
		t.Errorf("after the lockout of its creator: %s", got)
	}
}

func TestAlertsAreForgottenWithTheirWebhook(t *testing.T) {
	t.Parallel()
	for _, removal := range []string{"as ann 1.0 1.0 revoke ann a", "as ann 1.0 1.0 unroom ann #ops", "as ann 1.0 1.0 delete ann"} {
		m := newMonitoring(t, "")
		m.post("g", "a,u,10,0", "down")
		m.must(removal)
		used := m.f.st.alerts.series
		m.line("restart")
		if used != 0 || m.f.st.alerts.series != 0 {
			t.Errorf("%s: there are %d series, and %d after a restart", removal, used, m.f.st.alerts.series)
		}
	}
}

// TestRandomAlertsAreShownAndPaged posts what Alertmanager would while routes change at random. Exactly
// the posts with a new outage are urgent. In the end, nothing is red or open.
func TestRandomAlertsAreShownAndPaged(t *testing.T) {
	t.Parallel()
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := newMonitoring(t, "")
		var startsAt [5]int // of each alert's outage; 0 while it does not fire
		var pagedBy [5]parley.MessageID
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
					if pagedBy[alert] == 0 {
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
			last := m.messages()[len(m.messages())-1]
			if pages := last.ID == id && last.Attributes.Urgent(); pages != (unhandled != nil) {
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
		}
		post(80, "all", func(int) (bool, bool) { return true, false })
		for _, message := range m.messages() {
			if message.Attributes.Get(parley.AttrAlert) == parley.AlertFiring || m.isOpen(message.ID) {
				t.Fatalf("seed %d: all is resolved, but the room has %+v", seed, message)
			}
		}
	}
}
