package push

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// TestAlertSearch runs random schedules on the real state machine and Sender, in virtual time. Services fail and
// recover, their monitors post late, twice or never, people press old buttons, and devices, leaders and clocks fail.
// The oracle in alert_oracle_test.go knows what has really happened, and checks:
//
//   - While an outage fires and is not confirmed, each of its recipients with a working device is notified and
//     reminded in time. If there is none, it escalates, or the room is told.
//   - A notification counts exactly the outages that page its user, and a stream has at most one in 10 seconds.
//   - A confirmation covers exactly what its notification, list or message has counted.
//   - Outages escalate, pause, page again and are forgotten neither early nor late.
//   - A node that restarts from its checkpoints has the same state as one that never does.
//
// A seed fixes the random choices. The order of goroutines and maps can still differ between runs.
func TestAlertSearch(t *testing.T) {
	t.Parallel()
	seen := make(map[string]int)
	for seed := *firstSeed; seed < *firstSeed+uint64(*schedules) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) {
			s := &alertSchedule{oracle: oracle{simulation: newSimulation(t, seed), seen: seen}, events: make(chan func(), 1000)}
			defer s.close()
			s.setUp()
			s.run()
		})
	}
	t.Logf("%d schedules had: %v", *schedules, seen)
}

// alertSchedule is one random run of TestAlertSearch.
type alertSchedule struct {
	oracle
	events  chan func() // what other goroutines have seen; only that of the test may use the oracle
	delayed [][]claim   // posts that are on their way
	sleepy  int         // people answer at one in so many chances
}

func (s *alertSchedule) oneIn(n int) bool { return s.rand.IntN(n) == 0 }

func (s *alertSchedule) mustDo(as *parley.Actor, c parley.Command) {
	if err := s.do(as, c).Err(); err != nil {
		s.Fatalf("%+v: %v", c, err)
	}
}

func (s *alertSchedule) setUp() {
	// The odd nanoseconds keep a commit and a request from happening at the same instant, in an unknown order.
	s.commitTakes = time.Millisecond + 7
	s.onProgress = s.observeProgress
	s.start(s, s.observeEvents)
	s.sleepy = pick(s.rand, 1, 1, 3, 20)
	s.escalateAfter = pick(s.rand, 0, time.Minute, 5*time.Minute, 5*time.Minute)
	s.mustDo(admin, parley.CreateRoom{Name: "#ops"})
	s.mustDo(admin, parley.SetRoom{Name: "#ops", Change: parley.RoomChange{
		EscalateAfter: new(uint32(s.escalateAfter.Seconds())), NoEscalation: new(s.escalateAfter == 0),
	}})
	s.addWebhook(moderator, parley.RoomModerator)
	s.addWebhook("max", parley.RoomMember)
	for _, name := range searchUsers[:2+s.rand.IntN(3)] {
		s.register(name)
		p := &person{name: name, mutes: make(map[string]bool), streams: make(map[*webhook]*received)}
		s.people = append(s.people, p)
		s.replaceDevice(p)
	}
	for i := range 1 + s.rand.IntN(6) {
		m := &monitor{name: fmt.Sprint("service", i), webhook: s.webhooks[i%3/2], kind: pick(s.rand, withStart, withStart, withKey, keyless)}
		for range pick(s.rand, 0, 0, 0, 1, 1, 2) {
			m.names = append(m.names, pick(s.rand, s.people...))
		}
		s.monitors = append(s.monitors, m)
	}
	s.handOver(s.people[0])
}

func (s *alertSchedule) register(user string) {
	s.mustDo(nil, parley.StoreUser{Name: user, Verifier: "hash"})
	s.mustDo(s.login(user), parley.SetRole{Room: "#ops", By: user, Role: parley.RoomMember})
}

// addWebhook adds a member without a device, and a webhook with that member's name.
func (s *alertSchedule) addWebhook(creator string, role parley.RoomRole) {
	s.register(creator)
	s.mustDo(admin, parley.SetRole{Room: "#ops", User: creator, Role: role})
	token := parley.Token{Hash: parley.Hash{byte(1 + len(s.webhooks))}, Scope: parley.ScopeSend, Room: "#ops", Label: creator, Urgent: true}
	s.mustDo(s.login(creator), parley.AddToken{User: creator, Token: token})
	s.webhooks = append(s.webhooks, &webhook{creator: creator, actor: webhookActor(s.state, token)})
}

func (s *alertSchedule) run() {
	for range 150 {
		s.act()
		s.checkList()
		s.checkDeadlines()
		s.pass(pick(s.rand, 0, 0, time.Millisecond/2, 700*time.Millisecond, 4*time.Second, 20*time.Second, 40*time.Second))
		if s.oneIn(25) {
			s.pass(pick[time.Duration](s.rand, 2, 2, 6, 17) * time.Minute)
		}
	}
	s.crash()
	s.checkSameState()
}

// pass advances the time, while the oracle watches.
func (s *alertSchedule) pass(d time.Duration) {
	end, audits := time.After(d), time.NewTicker(4*time.Second)
	defer audits.Stop()
	for {
		select {
		case handle := <-s.events:
			handle()
		case <-audits.C:
			s.catchUp()
		case <-end:
			s.catchUp()
			return
		}
	}
}

func (s *alertSchedule) catchUp() {
	synctest.Wait()
	for len(s.events) > 0 {
		(<-s.events)()
	}
	s.checkDeadlines()
}

func (s *alertSchedule) act() {
	m, p := pick(s.rand, s.monitors...), pick(s.rand, s.people...)
	switch n := s.rand.IntN(100); {
	case n < 22:
		s.failOrRecover(m)
	case n < 34:
		if m.down {
			s.report(m)
		}
	case n < 42:
		s.deliverDelayedPost()
	case n < 66:
		if s.oneIn(s.sleepy) {
			s.answer(p)
		}
	case n < 74:
		s.handOver(p)
	case n < 90:
		s.changePerson(p)
	default:
		s.injectFault()
	}
}

// The monitors.

func (s *alertSchedule) failOrRecover(m *monitor) {
	m.down = !m.down
	if m.down {
		m.failures++
	}
	if m.down || m.kind != keyless && !s.oneIn(5) { // the news of a recovery can be lost
		s.report(m)
	}
}

// report lets a monitor post the state of its service.
func (s *alertSchedule) report(m *monitor) {
	state := parley.AlertStateUrgent
	if !m.down {
		state = parley.AlertStateResolved
	}
	if m.kind != withStart {
		s.post([]claim{{monitor: m, state: state}})
		return
	}
	if m.down && s.oneIn(6) { // a false end, which the sender may mark as doubtful
		state = pick(s.rand, parley.AlertStateResolved, parley.AlertStateUnknown)
	}
	group := []claim{{monitor: m, state: state, failure: m.failures, skew: pick(s.rand, 0, 0, 0, 1)}}
	for _, other := range s.monitors {
		if other != m && other.kind == withStart && other.webhook == m.webhook && other.down && s.oneIn(2) {
			group = append(group, claim{monitor: other, state: parley.AlertStateUrgent, failure: other.failures})
		}
	}
	if s.oneIn(3) {
		s.delayed = append(s.delayed, group)
	}
	if !s.oneIn(6) {
		s.post(group)
	}
}

func (s *alertSchedule) deliverDelayedPost() {
	if len(s.delayed) > 0 {
		i := s.rand.IntN(len(s.delayed))
		s.post(s.delayed[i])
		s.delayed = slices.Delete(s.delayed, i, i+1)
	}
}

func (c claim) alert() parley.Alert {
	a := parley.Alert{Fingerprint: parley.Fingerprint(c.name), State: c.state, Keyless: c.kind == keyless, Title: c.title(), Mentions: "@timestamp"}
	for _, p := range c.names {
		a.Mentions += " @" + p.name
	}
	if c.kind == withStart {
		a.StartsAt = int64(10*c.failure + c.skew)
		if c.state != parley.AlertStateUrgent {
			a.EndsAt = a.StartsAt + 5
		}
	}
	return a
}

func (s *alertSchedule) post(claims []claim) {
	hook := claims[0].webhook
	hook.posts++
	post := parley.Post{Message: parley.Send{To: "#ops", Body: fmt.Sprint("post ", hook.posts), Attributes: "kind=notice\n"}}
	for _, c := range claims {
		post.Alerts = append(post.Alerts, c.alert())
		s.note("%s is %c, %s", c.title(), c.state, c.alert().Mentions)
	}
	if claims[0].state == parley.AlertStateUrgent && s.oneIn(10) {
		s.setDiskFull(true)
		defer s.setDiskFull(false)
	}
	r := s.do(hook.actor, post)
	if r.Code != parley.CodeOK {
		s.Fatalf("a post is refused: %v", r.Err())
	}
	s.notePost(claims, r.Message)
}

// The people.

// answer looks at the list, undoes a confirmation, or presses a button, which is often an old one.
func (s *alertSchedule) answer(p *person) {
	if p.gone || len(s.outages) == 0 {
		return
	}
	o := pick(s.rand, s.outages...)
	s.checkList() // for new selections
	switch n := s.rand.IntN(10); {
	case n < 1:
		s.addButton(button{user: p, press: confirmAlerts(s.list.Selection)}, s.outages)
	case n < 2:
		s.addButton(button{user: p, press: confirmAlerts(o.selection)}, []*trueOutage{o})
	case n < 4:
		s.note("%s undoes %s", p.name, o)
		s.noteUndo(o, s.do(s.login(p.name), parley.ConfirmAlerts{Room: "#ops", Selection: o.selection, Undo: true}))
	case len(s.buttons) > 0:
		s.press(p, s.buttons[max(0, len(s.buttons)-1-s.rand.IntN(pick(s.rand, 1, 4, 30)))])
	}
}

func confirmAlerts(selection parley.AlertSelection) parley.Command {
	return parley.ConfirmAlerts{Room: "#ops", Selection: selection}
}

// press presses a button as its user, or as p if it is under a message.
func (s *alertSchedule) press(p *person, b button) {
	if b.user != nil {
		p = b.user
	}
	as := s.login(p.name)
	switch c := b.press.(type) {
	case parley.ConfirmByLink:
		as = nil
	case parley.Send:
		if b.webhook.posts-b.post >= messagesPerAlert {
			return
		}
		c.From = p.name
		b.press = c
	}
	s.note("%s presses a button of %s for %v", p.name, b.made.Format("15:04:05.000"), b.counted)
	s.noteConfirmation(p, b, s.do(as, b.press))
}

func (s *alertSchedule) handOver(to *person) {
	name := to.name
	if to.gone || s.oneIn(5) {
		to, name = nil, ""
	}
	s.note("on call: %q", name)
	s.mustDo(admin, parley.SetRoom{Name: "#ops", Change: parley.RoomChange{OnCall: &name}})
	s.onCall = to
}

func (s *alertSchedule) changePerson(p *person) {
	switch n := s.rand.IntN(12); {
	case p.gone:
		s.mustDo(admin, parley.SetDisabled{User: p.name})
		s.mustDo(s.login(p.name), parley.SetRole{Room: "#ops", By: p.name, Role: parley.RoomMember})
		p.gone = false
		s.replaceDevice(p)
	case p.status != http.StatusOK && n < 8:
		s.setDeviceStatus(p, http.StatusOK)
	case n < 3:
		s.setDeviceStatus(p, pick(s.rand, http.StatusServiceUnavailable, http.StatusForbidden, 0))
	case n < 7:
		muted, value := pick(s.rand, "#ops", pick(s.rand, s.webhooks...).creator), pick(s.rand, "yes", "")
		s.mustDo(s.login(p.name), parley.SetProfile{User: p.name, Item: parley.ItemMuted + muted, Value: value})
		p.mutes[muted] = value != ""
	case n < 10:
		s.replaceDevice(p)
	default:
		s.mustDo(admin, pick[parley.Command](s.rand, parley.SetDisabled{User: p.name, Disabled: true}, parley.SetRole{Room: "#ops", User: p.name}))
		s.noteGone(p)
	}
}

// replaceDevice gives a person a new topic, a new browser, or no device.
func (s *alertSchedule) replaceDevice(p *person) {
	path := fmt.Sprint(p.name, "-", s.state.Applied())
	device := `{"endpoint":"https://push.test/` + path + `"}`
	switch s.rand.IntN(8) {
	case 0:
		device = ""
	case 1: // seldom, because encryption is slow
		public, _, _ := strings.Cut(s.state.NotificationState().Key, " ")
		device = s.browsers.Subscribe("https://push.test", path, public)
	}
	s.mustDo(s.login(p.name), parley.SetProfile{User: p.name, Item: phone, Value: device})
	s.setDeviceStatus(p, http.StatusOK)
	s.noteNewDevice(p, device != "")
}

func (s *alertSchedule) setDeviceStatus(p *person, status int) {
	s.note("the push service answers %s with %d", p.name, status)
	p.status = s.setStatus(p.name, status)
}

// The cluster.

func (s *alertSchedule) injectFault() {
	switch n := s.rand.IntN(16); {
	case n < 4:
		s.crashSoon()
	case n < 7:
		d := pick(s.rand, 0, 0, 3*time.Second, 10*time.Minute)
		s.note("no leader for %v", d)
		s.crash()
		time.Sleep(d)
		s.noteElection(d)
		s.lead()
	case n < 8:
		s.noteElection(0)
		s.restart()
	case n < 11:
		by := pick(s.rand, -5*time.Minute, -20*time.Second, 20*time.Second, 30*time.Hour)
		s.note("the clocks are shifted by %v", by)
		s.clock.shift(by)
		s.noteClockShift(by)
	default:
		s.skip(pick(s.rand, 28*time.Minute, 4*time.Hour-5*time.Minute, 4*time.Hour, 20*time.Hour))
	}
}

// skip lets a long time pass without the leader's steps, which would make the search slow. It commits the time in
// the leader's place. TestConfirmationLapsesAfterFourHours does without that.
func (s *alertSchedule) skip(d time.Duration) {
	s.note("%v are skipped", d)
	s.crash()
	var b fsm.Batch
	b.AddProgress(fsm.NotificationProgress{Alerts: fsm.AlertProgress{Time: new(s.state.AlertClock().Estimate + d)}})
	time.Sleep(d)
	s.apply(&b)
	s.noteElection(0)
	s.skipped = s.now()
	s.lead()
}

func (s *alertSchedule) observeProgress(p fsm.NotificationProgress, crashes bool) {
	s.events <- func() {
		if crashes {
			s.note("the leader crashes")
			s.noteElection(time.Second)
		}
		if p.Alerts.Time != nil || len(p.Alerts.Verdicts) > 0 {
			s.checkList()
		}
	}
}

func (s *alertSchedule) observeEvents(events []fsm.Event) {
	for _, e := range events {
		if e.Message.Attributes.IsSystem() {
			s.events <- func() { s.noteNotice(e.Message.Body) }
		}
	}
}

var streamText = regexp.MustCompile(`^(\S+)(?:, and (\d+) more)?: Urgent, from (\w+) in #ops$`)

// RoundTrip is the push service.
func (s *alertSchedule) RoundTrip(r *http.Request) (*http.Response, error) {
	user, _, _ := strings.Cut(r.URL.Path[1:], "-")
	s.mu.Lock()
	status := s.statuses[user]
	text, press := s.readRequest(r)
	s.mu.Unlock()
	if parts := streamText.FindStringSubmatch(text); parts != nil {
		more, _ := strconv.Atoi(parts[2]) // 0 if there are no more
		s.events <- func() {
			s.note("%s < %s (%d)", user, text, status)
			p := s.people[slices.IndexFunc(s.people, func(p *person) bool { return p.name == user })]
			hook := s.webhooks[slices.IndexFunc(s.webhooks, func(h *webhook) bool { return h.creator == parts[3] })]
			s.checkNotification(p, hook, parts[1], 1+more)
			s.noteNotification(p, hook, press)
		}
	} else if status == http.StatusForbidden {
		status = http.StatusServiceUnavailable // the oracle sees only alerts, and must know of each rest
	}
	return respond(r, status)
}

// readRequest returns what a device would show, and what its button would do. mu is held.
func (s *alertSchedule) readRequest(r *http.Request) (text string, press parley.Command) {
	if r.Header.Get("Content-Encoding") == "" {
		body, _ := io.ReadAll(r.Body) // it is in memory
		return string(body), parley.ConfirmByLink{Secret: parley.Secret(secretOf(pushservice.NtfyRequest{Header: r.Header}))}
	}
	s.browsers.ServeHTTP(httptest.NewRecorder(), r)
	n := lastN(s.browsers.Notifications(), 1)[0]
	return n.Title + ": " + n.Body, confirmAlerts(parley.AlertSelection(n.Selection))
}
