package push

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// setUpAlerts gives #Ops the webhook "prom", and lets its alerts page only Bob.
func (w *world) setUpAlerts() {
	w.addWebhook("Ann", "prom")
	w.do("admin", parley.SetRoom{Name: "#ops", Change: parley.RoomChange{OnCall: new("bob"), NoEscalation: new(true)}})
	w.want(80, "Bob < Parley (bot) in #Ops: Bob is on call now.")
}

func withAlerts(t *testing.T, test func(*world)) {
	inWorld(t, func(w *world) {
		w.setUpAlerts()
		test(w)
	})
}

func (w *world) fire(titles ...string)    { w.post("prom", parley.AlertStateUrgent, titles...) }
func (w *world) resolve(titles ...string) { w.post("prom", parley.AlertStateResolved, titles...) }

// confirm presses the button of a browser's notification, and returns how many alerts that has confirmed.
func (w *world) confirm(n pushservice.Notification) int {
	w.Helper()
	return int(w.do(n.Device, confirmAlerts(parley.AlertSelection(n.Selection))).Count)
}

// paged returns a notification of "prom" in the form that want expects.
func paged(user, summary string) string {
	return user + " < " + summary + ": Urgent, from prom in #Ops"
}

// wantPages is like want, but ignores notifications that are not urgent, such as those about failing devices.
func (w *world) wantPages(seconds int, want ...string) {
	w.Helper()
	var got []string
	for _, n := range w.pass(seconds) {
		if n.Urgent {
			got = append(got, paged(n.Device, n.Title))
		}
	}
	if !slices.Equal(got, want) {
		w.Fatalf("got %q, want %q", got, want)
	}
}

func TestStormNotifiesOnceInTenSeconds(t *testing.T) {
	withAlerts(t, func(w *world) {
		w.fire("db-0")
		w.wantAtOnce(paged("Bob", "db-0"))
		for i := 1; i <= 9; i++ {
			w.fire(fmt.Sprint("db-", i))
			w.want(1)
		}
		storm := w.want(2, paged("Bob", "db-9, and 9 more"))[0]
		w.fire("web")
		if n := w.confirm(storm); n != 10 {
			w.Errorf("the button has confirmed %d alerts, want the 10 that it has counted", n)
		}
		w.want(9)
		w.want(2, paged("Bob", "web"))
	})
}

func TestAlertRemindsEachMinuteAndThenEachQuarterHour(t *testing.T) {
	withWrongClocks(t, func(w *world, shift func()) {
		w.setUpAlerts()
		w.fire("db")
		got := w.pass(5)
		shift()
		for range 8 {
			got = append(got, w.pass(10*60+7)...)
			w.fire("db") // neither a repeated post nor a new leader changes the schedule
			w.crash()
			w.lead()
			time.Sleep(stepInterval / 2) // so that it crashes between two steps
		}
		var minutes []int
		for i, n := range got[1:] {
			minutes = append(minutes, int(n.Time.Sub(got[i].Time).Round(time.Minute).Minutes()))
		}
		if want := append(slices.Repeat([]int{1}, 29), 15, 15, 15); !slices.Equal(minutes, want) {
			w.Errorf("minutes between notifications: got %v, want %v", minutes, want)
		}
	})
}

func TestConfirmationLapsesAfterFourHours(t *testing.T) {
	withAlerts(t, func(w *world) {
		w.fire("db")
		w.confirm(w.want(1, paged("Bob", "db"))[0])
		w.fire("db")
		w.want(4*3600 - 2)
		w.want(4, paged("Bob", "db"))
	})
}

func TestHandoverNotifiesAtOnceAndWithdraws(t *testing.T) {
	withAlerts(t, func(w *world) {
		w.fire("db")
		w.want(15, paged("Bob", "db"))
		for _, user := range []string{"Cy", "Bob"} {
			w.do("admin", parley.SetRoom{Name: "#ops", Change: parley.RoomChange{OnCall: &user}})
			w.wantAtOnce(paged(user, "db"))
			w.want(2)
			if last := lastN(w.service.Notifications(), 1)[0]; last.Device == user || last.Title != "No longer meant for you" {
				w.Errorf("after the handover to %s: %+v", user, last)
			}
		}
	})
}

func TestStreamIsWithdrawnWhenItsLastAlertEnds(t *testing.T) {
	withAlerts(t, func(w *world) {
		ntfy := w.useNtfy("Bob")
		wantShown := func(want int) {
			w.Helper()
			shown := make(map[string]bool)
			for _, r := range ntfy.Requests() {
				if r.Clears {
					delete(shown, r.SequenceID)
				} else {
					shown[r.SequenceID] = true
				}
			}
			if len(shown) != want {
				w.Fatalf("the phone shows %v, want %d notifications", shown, want)
			}
		}
		w.fire("db", "web")
		w.pass(130)
		w.resolve("db")
		w.pass(10)
		wantShown(3)
		w.crash() // the next leader must know what to withdraw
		w.lead()
		w.resolve("web")
		w.pass(10)
		wantShown(0)
		if pending := w.state.PendingDeliveries(); len(pending) > 0 {
			w.Errorf("pending: %q", pending)
		}
	})
}

func TestFullTableStillPagesForEachNewAlert(t *testing.T) {
	withAlerts(t, func(w *world) {
		const quota = 5000
		w.crash() // so that one notification counts them all
		for titles := range slices.Chunk(team(quota), parley.MaxAlerts) {
			w.fire(titles...)
		}
		w.lead()
		if n := w.confirm(w.pass(11)[0]); n != quota {
			w.Fatalf("%d alerts are confirmed, want %d", n, quota)
		}
		for _, title := range []string{"db", "web", "mail"} { // they share a row
			w.fire(title)
			w.want(11, paged("Bob", title))
		}
		for titles := range slices.Chunk(team(quota), parley.MaxAlerts) {
			w.fire(titles...)
		}
		w.want(11) // no confirmation was forgotten to make room
	})
}

// One person's webhooks use up ntfy's rate limit, so that only one request passes every five seconds.
func TestPeopleGoFirstAndCreatorsTakeTurns(t *testing.T) {
	withAlerts(t, func(w *world) {
		ntfy := w.useNtfy("Bob")
		noisy := team(30)
		for _, label := range noisy {
			w.addWebhook("Cy", label)
		}
		quiet := w.addWebhook("Ann", "quiet")
		flood := func(seconds int) {
			for range seconds / 2 {
				for _, label := range noisy {
					w.post(label, parley.AlertStateUrgent, fmt.Sprint("noise ", time.Now().Unix()))
				}
				w.pass(2)
			}
		}
		flood(40)
		if ntfy.Refused() == 0 {
			w.Fatal("the flood has not reached the rate limit")
		}
		before := len(ntfy.Requests())
		w.post(quiet, parley.AlertStateUrgent, "outage")
		w.send("Cy", "bob", "help", urgent)
		flood(20)
		for i, want := range []string{"help", "outage", "noise"} {
			if got := ntfy.Requests()[before+i].Body; !strings.Contains(got, want) {
				w.Errorf("notification %d is %q, want %q", i+1, got, want)
			}
		}
	})
}

// ntfy blocks an address after 30 failed logins, and forgives one a minute.
func TestRefusedStreamRestsUntilItHasNews(t *testing.T) {
	withAlerts(t, func(w *world) {
		w.subscribe("Bob", "other.test")
		requests := w.answerWith(http.StatusForbidden)
		w.fire("db")
		w.want(3 * 60)
		if n := requests.Load(); n != 2 {
			w.Errorf("%d failed logins, want the first and another a minute later", n)
		}
		w.serveOther(w.service.ServeHTTP)
		w.fire("web")
		w.wantPages(1, paged("Bob", "web, and 1 more"))
	})
}

func TestFailingDeviceIsTriedBeforeAnAlertEscalates(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, http.StatusServiceUnavailable} {
		for recovers, woken := range map[bool]string{true: "Bob", false: "Cy"} {
			withAlerts(t, func(w *world) {
				w.do("admin", parley.SetRoom{Name: "#ops", Change: parley.RoomChange{NoEscalation: new(false)}})
				w.subscribe("Bob", "other.test")
				w.answerWith(status)
				w.testPhone("Bob")
				w.serveOther(func(resp http.ResponseWriter, r *http.Request) {
					time.Sleep(2 * time.Second) // a slow answer, for which the escalation must wait
					if recovers {
						w.service.ServeHTTP(resp, r)
					} else {
						resp.WriteHeader(status)
					}
				})
				w.fire("db")
				w.wantPages(1)
				w.wantPages(4, paged(woken, "db"))
			})
		}
	}
}

func TestChatDoesNotHoldUpTheRetriesOfAnAlert(t *testing.T) {
	withAlerts(t, func(w *world) {
		w.addURL("Bob", "bob")
		var attempts atomic.Int32
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Priority") == "urgent" {
				attempts.Add(1)
			}
			<-r.Context().Done()
		})
		w.fire("db")
		for _, user := range team(10) {
			w.join(user)
			w.send(user, "bob", "hi")
		}
		for minute := range 5 {
			w.pass(60)
			if attempts.Swap(0) == 0 {
				w.Errorf("no attempt in minute %d", minute+1)
			}
		}
	})
}

// replaceTicketKey removes a node, and replaces the secrets that it knows.
func (w *world) replaceTicketKey() {
	w.mu.Lock()
	for _, servers := range [][]raft.Server{{{ID: "n1"}, {ID: "n2"}}, {{ID: "n1"}}} {
		data := raft.EncodeConfiguration(raft.Configuration{Servers: servers})
		w.state.Apply(&raft.Log{Index: w.state.Applied() + 1, Type: raft.LogConfiguration, Data: data})
	}
	w.mu.Unlock()
	var b fsm.Batch
	b.AddReplaceSecrets(w.state.SecretsExposedAt(), "a new key")
	w.apply(&b)
}

func TestNewTicketKeyGivesNewButtons(t *testing.T) {
	withAlerts(t, func(w *world) {
		ntfy := w.useNtfy("Bob")
		w.fire("db")
		w.pass(15)
		w.replaceTicketKey()
		w.pass(11)
		requests := ntfy.Requests()
		if len(requests) != 2 {
			w.Fatalf("%d notifications, want one for each key", len(requests))
		}
		if r := w.press(secretOf(requests[0])); r.Reason != parley.ReasonBadConfirmLink {
			w.Errorf("the old button: %+v", r)
		}
		if r := w.press(secretOf(requests[1])); r.Count != 1 {
			w.Errorf("the new button: %+v", r)
		}
	})
}

func TestPeerSendsAStreamForTheLeader(t *testing.T) {
	withAlerts(t, func(w *world) {
		setFaults := w.addPeers()
		setFaults(refusing)
		w.fire("db")
		// Unless the leader learns what the peer has counted, it notifies again after ten seconds.
		w.confirm(w.want(50, paged("Bob", "db"))[0])
		w.want(70)
		if last := lastN(w.service.Notifications(), 1)[0]; last.Title != "Confirmed by Bob" {
			w.Errorf("want a withdrawal, got %+v", last)
		}
	})
}
