package push

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// TestUrgentSearch runs random schedules on the real state machine and Sender, in virtual time, and checks:
//
//   - Each urgent message is confirmed or canceled, or ends with a notice, after 30 minutes under one
//     leader at most.
//   - Its report never says "sent" for somebody whose push service has accepted nothing.
//   - Once the faults have stopped, nobody stays pending.
//   - Nobody is notified after the end, or of a message from somebody whom they have muted.
//   - A node that restarts from its checkpoints has the same state as one that never does.
//
// A seed fixes what users and faults do. The order of goroutines can still differ between runs.
func TestUrgentSearch(t *testing.T) {
	t.Parallel()
	outcomes := make(map[parley.UrgentState]int)
	for seed := *firstSeed; seed < *firstSeed+uint64(*schedules) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) {
			s := newSchedule(t, seed)
			defer s.close()
			s.run()
			for _, p := range s.pages {
				outcomes[s.state.UrgentOutcome(p.id).State]++
			}
		})
	}
	t.Logf("%d schedules; the urgent messages have ended so: %v", *schedules, outcomes)
}

var (
	searchUsers = []string{"ann", "bob", "cy", "dee", "eve"}
	searchRooms = []string{"#ops", "#db"}
)

// schedule is one random run of TestUrgentSearch.
type schedule struct {
	*simulation
	pages []*page

	// mu guards these.
	muted    map[[2]string]bool           // by the user and the muted person
	accepted map[parley.MessageID][]taken // what the push service has accepted
	closers  map[parley.MessageID]string  // the kind of the first message that has ended an urgent one; "system" for a notice
}

// page is an urgent message that was acknowledged.
type page struct {
	id       parley.MessageID
	sent     time.Time
	from, to string
	actor    *parley.Actor
}

// taken says whose device has got a notification.
type taken struct {
	user        string
	incarnation parley.Incarnation
}

func newSchedule(t *testing.T, seed uint64) *schedule {
	s := &schedule{
		simulation: newSimulation(t, seed), muted: make(map[[2]string]bool),
		accepted: make(map[parley.MessageID][]taken), closers: make(map[parley.MessageID]string),
	}
	s.start(s, s.observe)
	for _, room := range searchRooms {
		s.do(admin, parley.CreateRoom{Name: room})
	}
	for _, user := range searchUsers {
		s.register(user)
	}
	return s
}

func (s *schedule) run() {
	for range 120 {
		s.act()
		pauses := []time.Duration{0, 0, 0, 5 * time.Millisecond, 700 * time.Millisecond, 4 * time.Second, time.Minute}
		s.pass(pick(s.rand, pauses...))
		if s.rand.IntN(25) == 0 {
			s.calmDown()
		}
	}
	s.calmDown()
	s.pass(parley.UrgentFor)
	for _, p := range s.pages {
		s.checkEnd(p)
	}
	s.crash()
	s.checkSameState()
}

// pass advances the time, and checks the reports.
func (s *schedule) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	for _, p := range s.pages {
		if r := s.report(p); r != nil {
			s.checkSentIsTrue(p, r)
		}
	}
}

// The actions.

func (s *schedule) act() {
	user, other, room := pick(s.rand, searchUsers...), pick(s.rand, searchUsers...), pick(s.rand, searchRooms...)
	switch n := s.rand.IntN(100); {
	case n < 22:
		s.page(user, pick(s.rand, room, room, room, other))
	case n < 40:
		s.answer(user)
	case n < 46:
		s.do(s.login(user), parley.Send{From: user, To: room, Body: "chat"})
		s.do(s.login(user), parley.Mark{User: user, Conversation: room})
		s.do(s.login(user), parley.Ack{User: user, UpTo: 1 << 62})
	case n < 62:
		s.changeUser(user, other, room)
	case n < 76:
		s.changeRoom(user, room)
	case n < 86:
		s.note("the push service answers %s with %d", user, s.setStatus(user, pick(s.rand, 200, 200, 403, 404, 503, 0)))
	default:
		s.injectFault()
	}
}

func (s *schedule) text() string {
	return pick(s.rand, "", "", "", "@ann", "@bob", "@cy", "@dee @eve", "@nobody", "@all", "bob:") + " down"
}

func (s *schedule) page(from, to string) {
	if to == from {
		return // if its only user were deleted, nobody would be left to tell
	}
	p := &page{sent: time.Now(), from: from, to: to, actor: s.login(from)}
	r := s.do(p.actor, parley.Send{From: from, To: to, Body: s.text(), Attributes: urgent + "\n"})
	if r.Code == parley.CodeOK && r.Warning == "" {
		p.id = r.Message
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pages = append(s.pages, p)
	}
}

// answer confirms, cancels, edits or deletes one of the latest urgent messages. It may be refused.
func (s *schedule) answer(user string) {
	if len(s.pages) == 0 {
		return
	}
	p := s.pages[max(0, len(s.pages)-1-s.rand.IntN(5))]
	send := func(as *parley.Actor, kind, body string) {
		to := p.to
		if to == as.User {
			to = p.from
		}
		attrs := parley.MakeAttributes(map[string]string{parley.AttrKind: kind, parley.AttrRe: p.id.String()})
		s.do(as, parley.Send{From: as.User, To: to, Body: body, Attributes: attrs})
	}
	switch n := s.rand.IntN(10); {
	case n < 3:
		send(s.login(user), pick(s.rand, parley.KindConfirm, parley.KindConfirm, parley.KindCancel), "")
	case n < 5:
		send(p.actor, pick(s.rand, parley.KindConfirm, parley.KindRedaction), "")
	default:
		send(p.actor, parley.KindEdit, s.text())
	}
}

func (s *schedule) changeUser(user, other, room string) {
	switch n := s.rand.IntN(16); {
	case n < 4:
		s.addDevice(user)
	case n < 5:
		s.do(s.login(user), parley.SetProfile{User: user, Item: parley.ItemDevice + "phone"})
	case n < 11:
		muted, value := pick(s.rand, other, room), pick(s.rand, "yes", "")
		if s.do(s.login(user), parley.SetProfile{User: user, Item: parley.ItemMuted + muted, Value: value}).Code == parley.CodeOK {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.muted[[2]string{user, muted}] = value != ""
		}
	case n < 15:
		s.do(admin, parley.SetDisabled{User: user, Disabled: n == 11})
	default:
		s.do(pick(s.rand, admin, s.login(user)), parley.DeleteUser{Name: user})
		s.register(user)
	}
}

func (s *schedule) changeRoom(user, room string) {
	switch n := s.rand.IntN(20); {
	case n < 6:
		s.do(admin, parley.SetRole{Room: room, User: user, Role: pick(s.rand, parley.RoomBanned, parley.RoomNobody, parley.RoomNobody)})
		s.do(admin, parley.SetRole{Room: room, User: user, Role: pick(s.rand, parley.RoomInvited, parley.RoomInvited, parley.RoomBanned)})
	case n < 12:
		s.do(s.login(user), parley.SetRole{Room: room, By: user, Role: parley.RoomMember})
	case n < 19:
		s.do(admin, parley.SetRoom{Name: room, Change: parley.RoomSettings{
			OnCall:            pick(s.rand, "", user),
			EscalateAfter:     pick[uint32](s.rand, 0, 30),
			NoEscalation:      s.rand.IntN(5) == 0,
			RetentionMessages: pick[uint32](s.rand, 0, 1, 3),
		}.AsChange()})
	default:
		s.do(admin, parley.DeleteRoom{Name: room})
		s.do(admin, parley.CreateRoom{Name: room})
		for _, user := range searchUsers {
			s.do(s.login(user), parley.SetRole{Room: room, By: user, Role: parley.RoomMember})
		}
	}
}

func (s *schedule) injectFault() {
	switch n := s.rand.IntN(14); {
	case n < 5:
		s.crashSoon()
	case n < 7:
		s.note("no leader")
		s.crash()
	case n < 9:
		s.note("a new leader")
		s.crash()
		s.lead()
	case n < 11:
		s.restart()
	case n < 13:
		s.setPushHosts(pick[parley.PushHosts](s.rand, "push.test", "push.test", ""))
	default:
		s.setDiskFull(s.rand.IntN(2) == 0)
	}
}

// calmDown ends all faults but for a policy without push services, waits, and checks the open messages.
func (s *schedule) calmDown() {
	s.note("calm")
	for _, user := range searchUsers {
		s.setStatus(user, http.StatusOK)
	}
	s.mu.Lock()
	s.crashAfter = 0
	s.mu.Unlock()
	s.setDiskFull(false)
	if s.stop == nil {
		s.lead()
	}
	s.pass(notifyInterval + 2*postTimeout) // a reminder repairs what a crash has lost
	for _, p := range s.pages {
		if _, open := s.state.OpenUrgent(p.id); open {
			s.checkOpen(p)
		}
	}
}

func (s *schedule) register(user string) {
	if s.do(nil, parley.StoreUser{Name: user, Verifier: "hash"}).Code != parley.CodeOK {
		return
	}
	s.mu.Lock()
	for _, other := range searchUsers {
		delete(s.muted, [2]string{user, other})
	}
	s.mu.Unlock()
	s.setStatus(user, http.StatusOK)
	for _, room := range searchRooms {
		s.do(s.login(user), parley.SetRole{Room: room, By: user, Role: parley.RoomMember})
	}
	if s.rand.IntN(4) > 0 {
		s.addDevice(user)
	}
}

func (s *schedule) addDevice(user string) {
	as := s.login(user)
	path := fmt.Sprint(user, "-", as.Incarnation)
	device := parley.SetProfile{User: user, Item: parley.ItemDevice + "phone", Value: `{"endpoint":"https://push.test/` + path + `"}`}
	if s.rand.IntN(4) == 0 {
		public, _, _ := strings.Cut(s.state.NotificationState().Key, " ")
		device.Item, device.Value = parley.ItemDevice+"browser", s.browsers.Subscribe("https://push.test", path, public)
	}
	s.do(as, device)
}

// RoundTrip is the push service.
func (s *schedule) RoundTrip(r *http.Request) (*http.Response, error) {
	var to taken
	fmt.Sscanf(strings.ReplaceAll(r.URL.Path, "-", " "), "/%s %d", &to.user, &to.incarnation) // addDevice has made it
	tag := r.Header.Get("X-Sequence-ID") + strings.TrimPrefix(r.Header.Get("Topic"), "msg")
	id, _ := parley.ParseMessageID(fmt.Sprintf("%.13s", tag))
	s.mu.Lock()
	status := s.statuses[to.user]
	i := slices.IndexFunc(s.pages, func(p *page) bool { return p.id == id })
	if r.Header.Get("X-Priority") == "urgent" && i >= 0 { // a browser's request does not show if it only withdraws
		s.checkWanted(s.pages[i], to.user)
	}
	if status == http.StatusOK && s.closers[id] == "" {
		s.accepted[id] = append(s.accepted[id], to)
	}
	s.mu.Unlock()
	return respond(r, status)
}

// observe sees each new message as readers do. mu is held.
func (s *schedule) observe(events []fsm.Event) {
	for _, e := range events {
		attrs := e.Message.Attributes
		id, _ := parley.ParseMessageID(attrs.Get(parley.AttrRe))
		switch kind := attrs.Kind(); {
		case attrs.IsSystem():
			s.noteCloser(id, "system")
		case kind == parley.KindConfirm, kind == parley.KindCancel, kind == parley.KindRedaction:
			s.noteCloser(id, kind)
		}
	}
}

func (s *schedule) noteCloser(id parley.MessageID, kind string) {
	if id != 0 && s.closers[id] == "" {
		s.closers[id] = kind
	}
}

// report returns the report of a message as any user gets it, or nil if none can.
func (s *schedule) report(p *page) *parley.Report {
	for _, user := range searchUsers {
		if strings.HasPrefix(p.to, "#") || user == p.from {
			if r, _ := s.state.Get(parley.GetReport{Conversation: p.to, ID: p.id, By: user}); r.Code == parley.CodeOK {
				return &r.Reports[0]
			}
		}
	}
	return nil
}

// The checks.

// checkWanted checks a notification for an urgent message. mu is held.
func (s *schedule) checkWanted(p *page, user string) {
	switch {
	case s.closers[p.id] != "":
		s.Errorf("%s is notified of %v, which has ended", user, p.id)
	case s.muted[[2]string{user, p.from}]:
		s.Errorf("%s is notified of %v, but has muted %s", user, p.id, p.from)
	}
}

// hasAccepted reports whether a notification was accepted for the user, or for any user of this name.
func (s *schedule) hasAccepted(p *page, user string, anyOfName bool) bool {
	incarnation := s.login(user).Incarnation
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.accepted[p.id], func(t taken) bool {
		return t.user == user && (anyOfName || t.incarnation == incarnation)
	})
}

func (s *schedule) checkSentIsTrue(p *page, r *parley.Report) {
	named := 0
	for _, to := range r.Recipients {
		if to.Status != parley.RecipientSent {
			continue
		}
		named++
		if !s.hasAccepted(p, to.User, r.State != parley.UrgentOpen) {
			s.Fatalf("nothing of %v was accepted for %s, but the report says: %s", p.id, to.User, r.Text(time.UTC))
		}
	}
	if r.Counts[parley.RecipientSent] != named {
		s.Fatalf("the report of %v counts more than it names: %+v", p.id, r)
	}
}

// checkOpen checks an open message after a calm time.
func (s *schedule) checkOpen(p *page) {
	if min(time.Since(p.sent), time.Since(*s.elected.Load())) > parley.UrgentFor+stepInterval {
		s.Fatalf("%v is open after %v", p.id, time.Since(p.sent))
	}
	isPending := func() bool {
		r := s.report(p)
		return r != nil && r.State == parley.UrgentOpen && r.Counts[parley.RecipientPending] > 0
	}
	if isPending() { // it may have escalated just now
		s.pass(3 * stepInterval)
	}
	if isPending() {
		s.Fatalf("somebody is still not notified of %v: %s", p.id, s.report(p).Text(time.UTC))
	}
}

func (s *schedule) checkEnd(p *page) {
	want := map[string][]parley.UrgentState{
		parley.KindConfirm:   {parley.UrgentConfirmed},
		parley.KindCancel:    {parley.UrgentCanceled},
		parley.KindRedaction: {parley.UrgentCanceled},
		"system":             {parley.UrgentUnconfirmed, parley.UrgentEnded},
	}
	s.mu.Lock()
	closer := s.closers[p.id]
	s.mu.Unlock()
	if state := s.state.UrgentOutcome(p.id).State; !slices.Contains(want[closer], state) {
		s.Fatalf("%v is %q, but what readers have seen of its end is %q", p.id, state, closer)
	}
}
