package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// urgent executes the script lines about urgent messages. It returns false for other lines.
func (s *script) urgent(r parley.Request, w []string) (output string, ok bool) {
	var b Batch
	switch w[0] {
	case "report": // arguments: BY CONVERSATION ID
		return s.reports(parley.GetReport{By: w[1], Conversation: w[2], ID: parley.MessageID(s.pos(w[3]))}), true
	case "preview": // arguments: BY CONVERSATION TEXT
		return s.reports(parley.PreviewReport{By: w[1], Conversation: w[2], Body: strings.Join(w[3:], " ")}), true
	case "waiting": // argument: USER
		return s.reports(parley.ListUrgent{User: w[1]}), true
	case "recipients": // argument: ID; prints whose devices the leader notifies
		var users []string
		for _, sub := range s.f.Recipients(parley.MessageID(s.pos(w[1]))) {
			users = append(users, sub.User)
		}
		slices.Sort(users)
		return fmt.Sprint(users), true
	case "lead": // escalates and ends what is due, as the leader does each second
		due := s.f.UrgentDue(func(u Urgent) time.Duration { return s.f.cfg.Now().Sub(u.Time) })
		if due.IsEmpty() {
			return "nothing is due", true
		}
		b.AddProgress(NotificationProgress{Urgent: due})
	case "accepted": // arguments: ID USER phone|browser; a push service has accepted a notification
		account, _ := s.f.Account(w[2])
		b.AddProgress(NotificationProgress{Urgent: UrgentProgress{Reached: []Reached{{
			Message: parley.MessageID(s.pos(w[1])), User: w[2], Incarnation: account.Incarnation, Sent: true, Browser: w[3] == "browser",
		}}}})
	case "broken": // argument: USER; the push service has refused the user's device
		d, _ := s.f.Device(w[1], parley.ItemDevice+"1")
		b.AddProgress(NotificationProgress{Devices: []DeviceReport{{User: w[1], Device: d.Item, Problem: "404 Not Found"}}})
	case "paging": // arguments: BY #ROOM ON_CALL SECONDS|never; the other settings stay
		seconds, _ := strconv.Atoi(w[4])
		change := parley.RoomChange{OnCall: &w[3], EscalateAfter: new(uint32(seconds)), NoEscalation: new(w[4] == "never")}
		r.Command = parley.SetRoom{By: w[1], Name: w[2], Change: change}
		if answer, answered := b.Add(r); answered {
			return "without the log: " + s.result(answer), true
		}
	default:
		return "", false
	}
	return s.apply(&b), true
}

func (s *script) reports(q parley.Query) string {
	result, err := s.f.Get(q)
	if err != nil {
		s.t.Fatal(err)
	}
	if len(result.Reports)+len(result.Alarms) == 0 {
		return s.result(result)
	}
	var out strings.Builder
	for _, a := range result.Alarms {
		out.WriteString(describeAlarm(a) + "waits\n")
	}
	for _, r := range result.Reports {
		out.WriteString(describeAlarm(r.Alarm) + r.Text(time.UTC) + "\n")
	}
	return out.String()
}

func describeAlarm(a parley.Alarm) (text string) {
	if m := a.Message; m != nil {
		text = fmt.Sprintf("%s <%s> %q: ", a.Conversation, m.From, m.Body)
	}
	if a.Invited {
		text += "(invited) "
	}
	return text
}

// must executes lines of a script, each of which must succeed.
func (s *script) must(lines ...string) {
	s.t.Helper()
	for _, line := range lines {
		if got := s.line(line); got != "" && !strings.HasPrefix(got, "ok") {
			s.t.Fatalf("%s: %s", line, got)
		}
	}
}

// want executes a line of a script, whose output must contain a text.
func (s *script) want(line, text string) {
	s.t.Helper()
	if got := s.line(line); !strings.Contains(got, text) {
		s.t.Fatalf("%s: got %q, want %q", line, got, text)
	}
}

// newOpsScript returns a script in which Ann owns #ops, and Bob is a member.
func newOpsScript(t *testing.T) *script {
	s := newScript(t)
	s.must("register Ann v", "register Bob v", "by ann room ann #ops open 0", "by bob role bob #ops _ member")
	return s
}

func TestAlertsAndUrgentMessagesShareNoQuota(t *testing.T) {
	s := newOpsScript(t)
	s.must("by bob urgenttoken bob a 1 _ #ops")
	for i := range maxUrgentOfUser {
		s.must(fmt.Sprint("as #ops 3.0 a urgent _ #ops down ", i), "by bob urgent Bob bob mine")
	}
	s.want("by bob urgent Bob ann down", "limit of 20 open urgent messages")
	s.want("preview bob #ops down", "limit of 20 open urgent messages")
	s.must("as #ops 3.0 a urgent _ #ops one more")
	s.want("waiting ann", "one more, and 20 more")
}

func TestNobodyIsRefusedAFirstUrgentMessage(t *testing.T) {
	s := newOpsScript(t)
	for i := range manyUrgent / maxUrgentOfUser {
		s.must(fmt.Sprintf("register u%d v", i))
		for range maxUrgentOfUser {
			s.must(fmt.Sprintf("by u%d urgent u%d u0 down", i, i))
		}
	}
	s.must("by ann urgent Ann #ops down")
	s.want("preview ann #ops down", "limit of 1 open urgent messages")

	s.line("time 30m")
	for s.line("lead") != "nothing is due" {
	}
	s.want("history ann #ops 0 0 0", "was not confirmed within 30 minutes")
	s.want("report u0 u0 6.0", "older than the last 4096")
	s.must("restart")
	s.want("report ann #ops last", "Nobody has confirmed.")
	if n := len(s.f.st.endedUrgent); n != maxFinalReports {
		t.Errorf("%d final reports", n)
	}
}

func TestReportNamesTenAndThenCounts(t *testing.T) {
	s := newOpsScript(t)
	s.must("as admin pushhosts ntfy.test")
	for i := range maxTalliedMembers {
		user := fmt.Sprintf("u%03d", i)
		s.must("create "+user, "role "+user+" #ops _ member")
		if i >= 2 {
			s.must("setprofile " + user + ` device:1 {"endpoint":"https://ntfy.test/"}`)
		}
	}
	s.must("by ann urgent Ann #ops @all @u500 down", "accepted last u500 phone", "accepted last u999 browser")
	s.want("report bob #ops last", "Sent to u500's phone and 1 other. "+
		"Sending to u002, u003, u004, u005, u006, u007 and 990 others. Bob, u000 and u001 have no device.")
	// The command that ends the message does not examine each member of so large a room.
	s.must("by bob say confirm last Bob #ops")
	s.want("report bob #ops last", "Confirmed by Bob. Sent to u500's phone and u999's browser. It had not been sent to 999 people yet.")
}

// This is no script, because a restart forgets who is active.
func TestActiveUserCanBeReached(t *testing.T) {
	for name, use := range map[string]func(*script){
		"read marker": func(s *script) { s.must("by bob mark bob #ops 4.0") },
		"presence":    func(s *script) { s.f.NoteActive("bob") },
	} {
		t.Run(name, func(t *testing.T) {
			s := newOpsScript(t)
			use(s)
			s.must("time 4m59s")
			s.want("preview ann #ops @bob", "Bob is active, but has no working device. "+
				"Without a confirmation, everybody reachable would be notified after 5 minutes.")
			s.must("by ann urgent Ann #ops @bob", "lead", "time 1s")
			s.want("preview ann #ops @bob", "Bob has no device. It will escalate to the whole room at once. Nobody can be reached.")
			s.must("restart")
			s.want("lead", "nothing is due")
			s.want("report ann #ops last", "Bob is active, but has no working device. Everybody reachable is notified at 12:09.")
		})
	}
}

func TestNoticesGetThroughButAreBounded(t *testing.T) {
	s := newOpsScript(t)
	s.must("limits 0 8 0 0 0 0")
	for range 7 {
		s.must("by bob send Bob ann hi")
	}
	s.want("by bob send Bob ann hi", "limit of 7 unread messages")
	for range maxNoticesOverQuota + 5 {
		s.must("register Cy v", "by ann urgent Ann cy down", "by cy delete cy")
	}
	s.want("inbox ann", fmt.Sprint("unread=", 7+maxNoticesOverQuota))
}

// urgentEvents returns the events for urgent messages that a user's watch gets from the lines of a script.
func (s *script) urgentEvents(user string, lines ...string) (events []string) {
	after := parley.MessageID(position(s.l.index+1, 0) - 1)
	s.must(lines...)
	for _, m := range s.f.Watched(user, after, 0, 0, new(EventCursor)).Messages {
		if e := m.Event; e != nil && (e.Kind == parley.EventUrgent || e.Kind == parley.EventResync) {
			events = append(events, strings.TrimSpace(string(e.Kind)+" "+e.Conversation))
		}
	}
	return events
}

func TestChangesOfReportsAreEvents(t *testing.T) {
	s := newOpsScript(t)
	s.must("register Cy v", "register Dee v", "by ann role ann #ops cy invited", "by ann role ann #ops dee invited",
		"as admin pushhosts ntfy.test")
	for _, step := range []struct{ user, line, want string }{
		{"dee", "by ann urgent Ann #ops @bob", ""},
		{"bob", "by ann urgent Ann bob down", "urgent Ann"},
		{"ann", "by bob say confirm last Bob ann", "urgent Bob"},
		{"ann", "by ann say cancel 10.0 Ann #ops", "urgent #ops"},
		{"cy", "by ann urgent Ann #ops @cy", "urgent #ops"},
		{"bob", "lead", "urgent #ops"},
		{"ann", `by cy setprofile cy device:1 {"endpoint":"https://ntfy.test/"}`, "urgent #ops"},
		{"ann", "accepted last cy phone", "urgent #ops"},
		{"ann", "accepted last cy phone", ""},
		{"cy", "by ann say edit last Ann #ops @dee", "urgent #ops"},
		{"dee", "by ann paging ann #ops bob 0", "urgent #ops"},
		{"bob", "by bob role bob #ops _ nobody", "urgent #ops"},
	} {
		if got := strings.Join(s.urgentEvents(step.user, step.line), ", "); got != step.want {
			t.Errorf("after %q, %s gets %q, want %q", step.line, step.user, got, step.want)
		}
	}
}

func TestUrgentEventsEvictNoOthers(t *testing.T) {
	s := newOpsScript(t)
	before := s.f.showRoom(parley.ShowRoom{Name: "#ops"}).LastEvent
	var flood []string
	for range maxEventsPerLog {
		flood = append(flood, "by ann urgent Ann #ops down", "by ann say cancel last Ann #ops")
	}
	if got := s.urgentEvents("bob", flood...); len(got) != 1 || got[0] != "resync" {
		t.Errorf("a watch that has missed them gets %q", got)
	}
	if log := s.f.st.recent.logs["#ops"]; len(log) != 2 || parley.MessageID(log[1].pos) != before {
		t.Errorf("the room's other events are %v", log)
	}
}

// An administrator's deletion leaves webhooks working, and anybody can register the name of their creator.
func TestLaterUserOfACreatorsNameHasNoHoldOnWebhooks(t *testing.T) {
	s := newOpsScript(t)
	s.must("by bob urgenttoken bob a 1 _ #ops", "as admin delete bob", "register Bob v")
	for range maxUrgentOfUser {
		s.must("by bob urgent Bob bob mine")
	}
	s.must("as #ops 3.0 a urgent _ #ops down")
	s.must("restart", "by bob delete bob")
	s.want("report ann #ops last", `"down": Ann has no device.`)

	s.must("register Bob v", "as #ops 3.0 a urgent _ #ops down", "by ann unroom ann #ops")
	s.want("inbox bob", "unread=0")
}

func TestPostThatCouldNotPageStillNotifies(t *testing.T) {
	s := newOpsScript(t)
	s.must("register Cy v", "by cy role cy #ops _ member", "by bob urgenttoken bob a 1 _ #ops", "by bob token bob b 1 _ #ops")
	for _, step := range []struct{ setup, webhook, text, want string }{
		{"by ann setroom ann #ops moderators-urgent 0", "a", "down", "mentions=all name="},
		{"", "a", "@cy down", "mentions=Cy name="},
		{"", "b", "down", "hook=6262626262626262 name="}, // it was never meant to wake anybody
		{"by ann setroom ann #ops moderators-mention-all 0", "a", "down 2", "mentions=Bob name="},
		{"by ann setroom ann #ops moderators-urgent 0", "a", "down 3", "mentions=all name="},
		{"by ann paging ann #ops ann 0", "a", "down 4", "mentions=Ann name="},
		{"", "a", "@nobody down", "mentions=Ann name="},
		{"", "a", "cy: down", "mentions=Cy Ann name="},
	} {
		if step.setup != "" {
			s.must(step.setup)
		}
		s.want("as #ops 3.0 "+step.webhook+" urgent _ #ops "+step.text, "Could not page")
		s.want("history ann #ops 0 0 1", step.want)
	}
	s.must("restart")
}

func TestPostResolvesEvenIfItsMessageIsRefused(t *testing.T) {
	for name, block := range map[string]func(*script){
		"moderated": func(s *script) { s.must("by ann setroom ann #ops moderated 0") },
		"full disk": func(s *script) { s.l.setLimits(Limits{DiskFull: true}) },
		"too long":  func(s *script) { s.must("limits 5 0 0 0 0 0") },
	} {
		t.Run(name, func(t *testing.T) {
			post := func(state parley.AlertState, text string) string {
				return fmt.Sprintf("as #ops 3.0 a alerts #ops g 1,%c,1,0 %s", state, text)
			}
			s := newOpsScript(t)
			s.must("by bob urgenttoken bob a 1 _ #ops", post(parley.AlertStateUrgent, "down"))
			block(s)
			if got := s.line(post(parley.AlertStateResolved, "up again")); strings.Contains(got, "message=") {
				t.Fatalf("the message was stored: %s", got)
			}
			s.must("restart")
			s.want("report ann #ops 0", `"alert 1": Resolved.`)
		})
	}
}

func TestReportSaysThatADeviceHasBegunToFail(t *testing.T) {
	s := newOpsScript(t)
	s.must("as admin pushhosts ntfy.test", `by bob setprofile bob device:1 {"endpoint":"https://ntfy.test/bob"}`)
	for i := range parley.MaxReportNames { // these would push Bob out of the names
		user := fmt.Sprint("a", i)
		s.must("create "+user, "role "+user+" #ops _ member", "setprofile "+user+` device:1 {"endpoint":"https://ntfy.test/"}`)
	}
	s.must("by ann urgent Ann #ops down", "accepted last bob phone", "time 1m")
	if events := s.urgentEvents("ann", "broken bob"); len(events) == 0 {
		t.Error("the sender is not told that the report has changed")
	}
	s.want("report ann #ops 0", "Sent to Bob's phone. Bob's device is failing now (since ")
	s.want("report ann #ops 0", ", 12:01).")
	s.must("by bob say confirm last Bob #ops", "restart")
	s.want("report ann #ops 0", "Sent to Bob's phone. Bob's device was failing at the end (since ")
}

func TestReportSaysThatInvitedUsersMustBeNamed(t *testing.T) {
	s := newScript(t)
	s.must("register Ann v", "register Bob v", "register Cy v", "by ann room ann #ops open 0", "by ann role ann #ops bob invited")
	s.want("preview ann #ops down", "Nobody can be reached. 1 invited person has not joined; name them with @ to reach them.")
	s.must("by ann role ann #ops cy invited", "by ann urgent Ann #ops down")
	s.want("report ann #ops last", "Nobody can be reached. 2 invited people have not joined; name them with @ to reach them.")
	if r := s.f.st.report(s.f.st.urgent[0], "bob", s.l.now); r.NotJoined != 0 {
		t.Errorf("somebody who is no member learns of %d invited users", r.NotJoined)
	}
	s.want("preview ann #ops @bob down", "Nobody can be reached.\n")
	s.must("by ann say confirm last Ann #ops")
	s.want("report ann #ops 0", "Nobody is known to have been reached.\n")
}

func TestFewSendersCannotCrowdOutAnUrgentMessage(t *testing.T) {
	s := newOpsScript(t)
	for _, user := range []string{"x", "y", "z"} {
		s.must("register " + user + " v")
		for range maxUrgentOfUser {
			s.must("by " + user + " urgent " + user + " bob noise")
		}
	}
	s.must("as admin pushhosts ntfy.test", "by ann urgent Ann #ops down")
	alarms := s.f.listUrgent(parley.ListUrgent{User: "bob"}).Alarms
	var senders strings.Builder
	for _, a := range alarms {
		senders.WriteString(a.Message.From)
	}
	want := strings.Repeat("x", 17) + strings.Repeat("y", 16) + strings.Repeat("z", 16) + "Ann"
	if senders.String() != want {
		t.Errorf("the senders are %s, want %s", &senders, want)
	}
	if events := s.urgentEvents("ann", `by bob setprofile bob device:1 {"endpoint":"https://ntfy.test/bob"}`); len(events) != 1 {
		t.Errorf("a change of Bob's profile causes the events %q for Ann, want one", events)
	}
}

func TestUnknownUserCannotBeOnCall(t *testing.T) {
	s := newOpsScript(t)
	s.want("by ann paging ann #ops anm 0", "no such user: the user who is to be on call does not exist")
	s.want("by ann paging ann #ops a,b 0", "no such user: the user who is to be on call does not exist")
}
