package push

import (
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// clusterClock is the cluster's time. It follows the clocks of the nodes, but never goes back.
type clusterClock struct {
	mu     sync.Mutex
	ahead  time.Duration
	latest time.Time
}

func (c *clusterClock) now() time.Time { return c.shift(0) }

// shift sets the clocks of all nodes forward or back, and returns the cluster's time.
func (c *clusterClock) shift(by time.Duration) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ahead += by
	if now := time.Now().Add(c.ahead); now.After(c.latest) {
		c.latest = now
	}
	return c.latest
}

// withWrongClocks runs a test twice. Its function shift sets the clocks back by an hour in one run, and
// forward in the other.
func withWrongClocks(t *testing.T, test func(w *world, shift func())) {
	for name, by := range map[string]time.Duration{"back": -time.Hour, "forward": time.Hour} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) { test(w, func() { w.clock.shift(by) }) })
		})
	}
}

func TestWrongClocksDoNotChangeAPage(t *testing.T) {
	withWrongClocks(t, func(w *world, shift func()) {
		const bob, cy = "Bob < Urgent: Ann in #Ops: @bob down", "Cy < Urgent: Ann in #Ops: @bob down"
		id := w.send("Ann", "#ops", "@bob down", urgent)
		w.want(1, bob)
		shift()
		for range 4 {
			w.want(60, bob)
		}
		w.wantReport(id, "Sent to Bob's browser. Everybody reachable is notified at 00:05.")
		for range 25 {
			w.want(60, bob, cy)
		}
		w.want(60)
		if state := w.state.UrgentOutcome(id).State; state != parley.UrgentUnconfirmed {
			w.Errorf("after 30 minutes, the message is %s", state)
		}
	})
}

func TestNewLeadersWithWrongClocksSkipNoReminder(t *testing.T) {
	withWrongClocks(t, func(w *world, shift func()) {
		w.send("Ann", "#ops", "@bob down", urgent)
		notifications := len(w.pass(1))
		shift()
		for range 20 { // no leader lasts for the delay of the escalation
			w.crash()
			w.lead()
			notifications += len(w.pass(150))
		}
		if notifications != 30+25 {
			w.Errorf("%d notifications, want 30 for Bob and 25 for Cy", notifications)
		}
	})
}

func TestWrongClocksDoNotStopOrdinaryNotifications(t *testing.T) {
	withWrongClocks(t, func(w *world, shift func()) {
		shift()
		w.send("Ann", "bob", "one")
		w.want(9)
		w.want(2, "Bob < Ann: one")
		w.send("Ann", "bob", "two")
		shift()
		w.want(58)
		w.want(3, "Bob < Ann: two")
		w.wantIdle()
	})
}

func TestWrongClocksDoNotStopRetries(t *testing.T) {
	for _, status := range []int{http.StatusServiceUnavailable, http.StatusTooManyRequests} {
		withWrongClocks(t, func(w *world, shift func()) {
			w.subscribe("Cy", "other.test")
			w.answerWith(status)
			w.send("Ann", "cy", "hi")
			w.want(11)
			shift()
			w.want(7)
			w.serveOther(w.service.ServeHTTP)
			w.want(300, "Cy < Ann: hi")
		})
	}
}

func TestWrongClocksDoNotChangeARest(t *testing.T) {
	withWrongClocks(t, func(w *world, shift func()) {
		w.addURL("Cy", "cy")
		requests := w.answerWith(http.StatusForbidden)
		w.send("Ann", "cy", "down", urgent)
		w.pass(5)
		shift()
		w.pass(14 * 60)
		if n := requests.Load(); n != 4 {
			w.Errorf("%d requests, want two for the new page and one after each rest", n)
		}
	})
}

func TestElectionsDoNotProlongAPageWithoutNotifications(t *testing.T) {
	inWorld(t, func(w *world) {
		w.policy("", true)
		id := w.send("Ann", "#ops", "@bob down", urgent)
		for range 10 {
			if _, open := w.state.OpenUrgent(id); !open {
				w.Fatal("the message has ended early")
			}
			w.crash()
			w.lead()
			w.pass(181)
		}
		if state := w.state.UrgentOutcome(id).State; state != parley.UrgentUnconfirmed {
			w.Errorf("after 30 minutes, the message is %s", state)
		}
	})
}

func TestElectionsDoNotHoldUpAnEscalation(t *testing.T) {
	inWorld(t, func(w *world) {
		w.join("Dee")
		w.addURL("Dee", "dee")
		w.answerWith(http.StatusNotFound)
		w.send("Ann", "dee", "hi")
		w.want(15) // Dee's only device now counts as failing
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		w.send("Ann", "#ops", "@dee down", urgent)
		notifications := 0
		for range 10 { // no leader lasts until its attempt has timed out
			w.crash()
			w.lead()
			notifications += len(w.pass(8))
		}
		if notifications == 0 {
			w.Error("after 80 seconds, the message has notified nobody")
		}
	})
}
