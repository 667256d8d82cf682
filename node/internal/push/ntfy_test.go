package push

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// useNtfy makes other.test an ntfy server, and gives each user a topic with that user's name. Users
// who do not exist yet join #Ops.
func (w *world) useNtfy(users ...string) *pushservice.Ntfy {
	ntfy := new(pushservice.Ntfy)
	w.serveOther(ntfy.ServeHTTP)
	var b fsm.Batch
	b.AddSetTicketKey(strings.Repeat("k", 32))
	w.apply(&b)
	for _, user := range users {
		if w.actors[user] == nil {
			w.join(user)
		}
		w.addURL(user, user)
	}
	return ntfy
}

func team(n int) (users []string) {
	for i := range n {
		users = append(users, fmt.Sprint("u", i))
	}
	return users
}

// timesNotified counts the notifications of a message for each topic.
func timesNotified(ntfy *pushservice.Ntfy, id parley.MessageID) map[string]int {
	counts := make(map[string]int)
	for _, r := range ntfy.Requests() {
		if !r.Clears && strings.HasPrefix(r.SequenceID, id.String()) {
			counts[r.Topic]++
		}
	}
	return counts
}

var confirmAction = regexp.MustCompile(`^http, Confirm, "https://chat\.test/confirm/([\w-]+)", method=POST, clear=true$`)

// secretOf returns the secret behind the Confirm button of a notification, or "".
func secretOf(r pushservice.NtfyRequest) string {
	if parts := confirmAction.FindStringSubmatch(r.Header.Get("X-Actions")); parts != nil {
		return parts[1]
	}
	return ""
}

// press presses a Confirm button, without a login.
func (w *world) press(secret string) parley.Result {
	var b fsm.Batch
	if r, answered := b.Add(parley.Request{Command: parley.ConfirmByLink{Secret: parley.Secret(secret)}}); answered {
		return r
	}
	return w.apply(&b)
}

func TestEachReminderSoundsAndAllAreWithdrawn(t *testing.T) {
	inWorld(t, func(w *world) {
		ntfy := w.useNtfy("Cy")
		id := w.send("Ann", "#ops", "down", urgent)
		w.pass(130)
		w.crash() // the next leader must know what to withdraw
		w.lead()
		w.send("Bob", "#ops", "", "kind=confirm", re(id))
		w.wantIdle()
		var got []string
		for _, r := range ntfy.Requests() {
			got = append(got, fmt.Sprint(strings.TrimPrefix(r.SequenceID, id.String()), " ", r.Clears))
			link := r.Header.Get("X-Click")
			if !r.Clears && (link != "https://chat.test/#Ops/"+id.String() || secretOf(r) == "" || r.Header.Get("X-Priority") != "urgent") {
				w.Errorf("headers: %v", r.Header)
			}
		}
		if want := []string{"-1 false", "-2 false", "-3 false", "-3 true", "-2 true", "-1 true"}; !slices.Equal(got, want) {
			w.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestRefusedWithdrawalIsNoFailure(t *testing.T) {
	inWorld(t, func(w *world) {
		w.useNtfy("Cy")
		id := w.send("Ann", "cy", "down", urgent)
		w.pass(130)
		requests := w.answerWith(http.StatusMethodNotAllowed)
		w.send("Cy", "ann", "", "kind=confirm", re(id))
		w.wantIdle()
		if d := w.phoneOf("Cy"); d.Problem != "" || requests.Load() != 1 {
			w.Errorf("%d requests: %+v", requests.Load(), d)
		}
	})
}

func TestConfirmButtonConfirmsAsItsUser(t *testing.T) {
	for _, c := range []struct{ to, readAs string }{{"#ops", "#ops"}, {"cy", "ann"}} {
		inWorld(t, func(w *world) {
			ntfy := w.useNtfy("Cy")
			id := w.send("Ann", c.to, "down", urgent)
			other := w.send("Ann", c.to, "also down", urgent)
			w.pass(2)
			requests := ntfy.Requests()
			secret := secretOf(requests[slices.IndexFunc(requests, func(r pushservice.NtfyRequest) bool {
				return strings.HasPrefix(r.SequenceID, id.String())
			})])
			pressed := w.press(secret)
			history, _ := w.state.Get(parley.History{Of: c.readAs, By: "cy"})
			i := slices.IndexFunc(history.Messages, func(m parley.Message) bool { return m.ID == pressed.Message })
			if i < 0 {
				w.Fatalf("%+v is not in %+v", pressed, history.Messages)
			}
			if m := history.Messages[i]; m.From != "Cy" || string(m.Attributes) != "kind=confirm\n"+re(id)+"\nvia=ntfy\n" {
				w.Errorf("the confirmation: %+v", m)
			}
			if r := w.press(secret); r.Reason != parley.ReasonUrgentMessageEnded {
				w.Errorf("a second time: %+v", r)
			}
			_, open := w.state.OpenUrgent(id)
			if _, otherOpen := w.state.OpenUrgent(other); open || !otherOpen {
				w.Errorf("open: %v; the other message: %v", open, otherOpen)
			}
		})
	}
}

func TestConfirmButtonEnds(t *testing.T) {
	for name, end := range map[string]func(*world){
		"device removed":     func(w *world) { w.set("Cy", phone, "") },
		"device added again": func(w *world) { w.set("Cy", phone, ""); w.addURL("Cy", "Cy") },
		"banned":             func(w *world) { w.do("admin", parley.SetRole{Room: "#ops", User: "cy", Role: parley.RoomBanned}) },
		"disabled":           func(w *world) { w.do("admin", parley.SetDisabled{User: "cy", Disabled: true}) },
		"name taken over":    func(w *world) { w.do("Cy", parley.DeleteUser{Name: "cy"}); w.join("Cy"); w.addURL("Cy", "Cy") },
		"message ended":      func(w *world) { w.pass(31 * 60) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				ntfy := w.useNtfy("Cy")
				w.send("Ann", "#ops", "down", urgent)
				w.pass(2)
				secret := secretOf(ntfy.Requests()[0])
				end(w)
				if r := w.press(secret); secret == "" || r.Code == parley.CodeOK {
					w.Errorf("%q: %+v", secret, r)
				}
			})
		})
	}
}

func TestConfirmButtonCannotBeForged(t *testing.T) {
	inWorld(t, func(w *world) {
		ntfy := w.useNtfy("Cy")
		w.do("", parley.CreateUser{Name: "Dee"})
		w.addURL("Dee", "Dee") // anybody can do this for a user without a password
		w.send("Ann", "dee", "down", urgent)
		w.pass(2)
		w.send("Ann", "cy", "down", urgent)
		w.pass(2)
		if header := ntfy.Requests()[0].Header; header.Get("X-Actions") != "" {
			w.Errorf("a user without a password gets a button: %v", header)
		}
		secret := secretOf(ntfy.Requests()[1])
		forged := []string{"", strings.Repeat("A", 1000)}
		for i := range secret {
			other := map[bool]string{true: "w", false: "A"}[secret[i] < 'Q' && secret[i] >= 'A']
			forged = append(forged, secret[:i], secret[:i]+other+secret[i+1:])
		}
		for _, f := range forged {
			if r := w.press(f); r.Reason != parley.ReasonBadConfirmLink {
				w.Fatalf("%q for %q: %+v", f, secret, r)
			}
		}
	})
}

// While 30 people are reminded of an urgent message, a second one must reach them all within a
// minute, whenever it comes.
func TestSecondUrgentMessagePassesTheRateLimit(t *testing.T) {
	for _, after := range []int{2, 30, 59, 61, 65, 90, 121, 185, 301, 1000} {
		inWorld(t, func(w *world) {
			ntfy := w.useNtfy(team(30)...)
			first := w.send("Ann", "#ops", "db-1 is down", urgent)
			w.pass(after)
			second := w.send("Ann", "#ops", "db-2 is down", urgent)
			w.pass(60)
			if n := len(timesNotified(ntfy, second)); n != 30 {
				w.Errorf("after %d s: it has reached %d of 30", after, n)
			}
			// The reminders that the limit allows, 12 a minute, go to all in turn.
			for topic, n := range timesNotified(ntfy, first) {
				if n < after/170 {
					w.Errorf("after %d s: %s was notified only %d times", after, topic, n)
				}
			}
		})
	}
}

func TestOrdinaryMessagesLeaveTokensForUrgentOnes(t *testing.T) {
	inWorld(t, func(w *world) {
		users := team(30)
		ntfy := w.useNtfy(users...)
		w.testPhone("u0")
		for _, user := range users {
			w.send("Ann", user, "hi")
			w.send("Bob", user, "hi")
		}
		w.pass(15)
		id := w.send("Ann", "#ops", "down", urgent)
		w.pass(2)
		if n := len(timesNotified(ntfy, id)); n != 30 {
			w.Errorf("it has reached %d of 30", n)
		}
		w.send("Bob", "#ops", "", "kind=confirm", re(id))
		w.pass(10 * 60)
		if n := len(ntfy.Requests()); n != 1+60+30+30 {
			w.Errorf("%d requests, want a test, 60 ordinary notifications, 30 urgent ones and their withdrawals", n)
		}
	})
}

func TestServiceWithoutLimitGetsAllReminders(t *testing.T) {
	for _, isNtfy := range []bool{true, false} {
		inWorld(t, func(w *world) {
			ntfy := w.useNtfy(team(30)...)
			ntfy.Exempt = true
			if !isNtfy {
				w.serveOther(func(_ http.ResponseWriter, r *http.Request) { ntfy.ServeHTTP(discardedResponse{}, r) })
			}
			id := w.send("Ann", "#ops", "down", urgent)
			w.pass(9*60 + 5)
			if len(ntfy.Requests()) != 30*10 {
				w.Errorf("ntfy %v: want 10 each, got %v", isNtfy, timesNotified(ntfy, id))
			}
		})
	}
}

// discardedResponse hides that a server is ntfy. Only the status gets through, if to is set.
type discardedResponse struct{ to http.ResponseWriter }

func (discardedResponse) Header() http.Header         { return make(http.Header) }
func (discardedResponse) Write(b []byte) (int, error) { return len(b), nil }
func (d discardedResponse) WriteHeader(status int) {
	if d.to != nil {
		d.to.WriteHeader(status)
	}
}

// A limit that only a 429 reveals slows down the whole service, and reminders then leave the tokens
// to first notifications.
func TestServiceIsSlowedDownAfter429(t *testing.T) {
	inWorld(t, func(w *world) {
		ntfy := w.useNtfy(team(30)...)
		w.serveOther(func(resp http.ResponseWriter, r *http.Request) { ntfy.ServeHTTP(discardedResponse{resp}, r) })
		w.send("Ann", "#ops", "db-1 is down", urgent)
		w.pass(5 * 60)
		if n := ntfy.Refused(); n == 0 || n > 30 {
			w.Errorf("%d requests were refused", n)
		}
		second := w.send("Ann", "#ops", "db-2 is down", urgent)
		w.pass(60)
		if n := len(timesNotified(ntfy, second)); n != 30 {
			w.Errorf("it has reached %d of 30", n)
		}
		if _, users := w.state.FailingDevices(1); users > 0 {
			w.Errorf("the devices of %d users count as failing", users)
		}
	})
}

// A browser's service has no token bucket to keep a reserve in, so the order alone must do it.
func TestFirstNotificationsGoBeforeRemindersAfter429(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, user := range team(10) {
			w.join(user)
			w.subscribe(user, "other.test")
		}
		var tokens atomic.Int32
		tokens.Store(10)
		w.serveOther(func(resp http.ResponseWriter, r *http.Request) {
			if tokens.Add(-1) < 0 {
				resp.WriteHeader(http.StatusTooManyRequests)
				return
			}
			w.service.ServeHTTP(resp, r)
		})
		w.send("Ann", "#ops", "db-1 is down", urgent)
		w.pass(65)
		w.send("Ann", "u9", "db-2 is down", urgent)
		w.pass(12)
		tokens.Store(1)
		w.want(30, "u9 < Urgent: Ann: db-2 is down")
	})
}

func TestExhaustedQuotaIsAFailure(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addURL("Cy", "cy")
		requests := w.answerWith(http.StatusTooManyRequests)
		w.send("Ann", "cy", "down", urgent)
		w.pass(120)
		if d := w.phoneOf("Cy"); d.Problem != "429 Too Many Requests" || requests.Load() > int32(2*time.Minute/pauseFor) {
			w.Errorf("%d requests: %+v", requests.Load(), d)
		}
	})
}
