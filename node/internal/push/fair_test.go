package push

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Somebody who sends urgent messages without a pause uses up ntfy's rate limit. Others must still get their turn.
func TestFloodOfUrgentMessagesStarvesNobody(t *testing.T) {
	for _, c := range []struct{ flooder, victim string }{{"u0", "u1"}, {"u1", "u0"}} {
		for wait := range 5 {
			inWorld(t, func(w *world) {
				ntfy := w.useNtfy(team(2)...)
				for i := range 9 {
					w.set(c.flooder, fmt.Sprint(parley.ItemDevice, i), fmt.Sprintf(`{"endpoint":"https://other.test/flood%d"}`, i))
				}
				var open []parley.MessageID
				flood := func(seconds int) {
					for range seconds {
						open = append(open, w.send(c.flooder, c.flooder, "flood", urgent))
						if len(open) > 10 {
							w.send(c.flooder, c.flooder, "", "kind=confirm", re(open[0]))
							open = open[1:]
						}
						w.pass(1)
					}
				}
				flood(30 + wait)
				id := w.send("Ann", c.victim, "down", urgent)
				flood(20)
				if timesNotified(ntfy, id)[c.victim] == 0 {
					w.Errorf("%s floods, and %s is not notified", c.flooder, c.victim)
				}
			})
		}
	}
}

// A service can also limit a single topic or subscription. That must not keep others from being paged.
func TestDeviceThatAlwaysGets429StarvesNobody(t *testing.T) {
	inWorld(t, func(w *world) {
		users := team(10)
		ntfy := w.useNtfy(users...)
		w.serveOther(func(resp http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/u0" {
				resp.WriteHeader(http.StatusTooManyRequests)
				return
			}
			ntfy.ServeHTTP(resp, r)
		})
		for range 10 {
			w.send("Ann", "u0", "down", urgent)
			w.pass(1)
		}
		id := w.send("Ann", "#ops", "down", urgent)
		w.pass(20)
		if got := timesNotified(ntfy, id); len(got) != len(users)-1 {
			w.Errorf("after 20 s: %v", got)
		}
		w.pass(10 * 60)
		if got := timesNotified(ntfy, id); got["u1"] < 5 {
			w.Errorf("after 10 minutes: %v", got)
		}
	})
}

// Requests that never arrive at a topic take none of ntfy's tokens.
func TestFailingDevicesDoNotStopTheRemindersOfOthers(t *testing.T) {
	inWorld(t, func(w *world) {
		ntfy := w.useNtfy(team(4)...)
		for _, user := range team(3) {
			w.addURL(user, user+".wrong")
		}
		id := w.send("Ann", "#ops", "down", urgent)
		w.pass(19*60 + 5)
		if n := timesNotified(ntfy, id)["u3"]; n != 20 {
			w.Errorf("%d notifications in 20 minutes", n)
		}
	})
}

// ntfy blocks an address after 30 failed logins, so the notifications that have waited for the end of
// a rest must not all be tried at once.
func TestRestEndsWithOneRequest(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addURL("Cy", "cy")
		var requests atomic.Int32
		w.serveOther(func(resp http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			time.Sleep(100 * time.Millisecond)
			resp.WriteHeader(http.StatusUnauthorized)
		})
		for range 15 {
			w.send("Ann", "cy", "down", urgent)
			w.pass(1)
		}
		w.pass(10 * 60)
		if n := requests.Load(); n != 11 {
			w.Errorf("%d failed logins in ten minutes, want the first and one a minute", n)
		}
		w.pass(17 * 60)
		if n := requests.Load(); n != 1+15+2 {
			w.Errorf("%d failed logins, want the first, one for each page, and one after each rest", n)
		}
	})
}
