package push

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

const urgent = "urgent=true"

func re(id parley.MessageID) string { return "re=" + id.String() }

func TestWhichMessagesNotify(t *testing.T) {
	for name, c := range map[string]struct {
		act  func(*world)
		want []string
	}{
		"direct":     {func(w *world) { w.send("Cy", "bob", "hi") }, []string{"Bob < Cy: hi"}},
		"to oneself": {func(w *world) { w.send("Bob", "bob", "hi") }, []string{"Bob < Bob: hi"}},
		"anonymous":  {func(w *world) { w.send("", "bob", "hi") }, []string{"Bob < Somebody: hi"}},
		"name":       {func(w *world) { w.send("Ann", "#ops", "@BOB\nhi") }, []string{"Bob < Ann in #Ops: @BOB hi"}},
		"all":        {func(w *world) { w.send("Cy", "#ops", "@all @bob") }, []string{"Bob < Cy in #Ops: @all @bob"}},
		"marked room": {func(w *world) {
			w.set("Cy", "notify-all:#Ops", "yes")
			w.send("Bob", "#ops", "👍", "kind=reaction", re(w.send("Ann", "#ops", "hi")))
		}, []string{"Cy < Ann in #Ops: hi"}},
		"corrected name": {func(w *world) { w.send("Ann", "#ops", "@bob", "kind=edit", re(w.send("Ann", "#ops", "@cy"))) }, []string{"Bob < Ann in #Ops: @bob"}},
		"behind a flood": {func(w *world) {
			for i := range 1000 {
				w.send("Ann", "#ops", map[int]string{500: "@bob"}[i])
			}
		}, []string{"Bob < Ann in #Ops: @bob"}},
		"long text":    {func(w *world) { w.send("Ann", "bob", strings.Repeat("<", 60_000)) }, []string{"Bob < Ann: " + strings.Repeat("<", 199) + "…"}},
		"without text": {func(w *world) { w.policy("push.test", false); w.send("Ann", "bob", "secret") }, []string{"Bob < Ann: A new message"}},
		"sending is not reading": {func(w *world) {
			w.send("Ann", "#ops", "@bob")
			w.send("Bob", "#ops", "from a script")
		}, []string{"Bob < Ann in #Ops: @bob"}},
		"fetched, unread":  {func(w *world) { w.do("Bob", parley.Ack{User: "bob", UpTo: w.send("Ann", "bob", "hi")}) }, []string{"Bob < Ann: hi"}},
		"day in that zone": {func(w *world) { w.set("Bob", "quiet", "22:00-07:00 Asia/Tokyo"); w.send("Ann", "bob", "hi") }, []string{"Bob < Ann: hi"}},
		"shared device": {func(w *world) {
			w.set("Cy", phone, w.profile("Bob").Items[phone])
			w.send("Ann", "#ops", "@all")
		}, []string{"Bob < Ann in #Ops: @all"}},

		"read in room": {act: func(w *world) {
			w.do("Bob", parley.Mark{User: "bob", Conversation: "#ops", UpTo: w.send("Ann", "#ops", "@bob")})
		}},
		"read in DM": {act: func(w *world) {
			w.do("Bob", parley.Mark{User: "bob", Conversation: "ann", UpTo: w.send("Ann", "bob", "hi")})
		}},
		"muted room":   {act: func(w *world) { w.set("Bob", "muted:#Ops", "yes"); w.send("Ann", "#ops", "@bob") }},
		"muted person": {act: func(w *world) { w.set("Bob", "muted:Ann", "yes"); w.send("Ann", "bob", "hi") }},
		"quiet hours":  {act: func(w *world) { w.set("Bob", "quiet", "22:00-07:00 Europe/Berlin"); w.send("Ann", "bob", "hi") }},
		"redacted":     {act: func(w *world) { w.send("Ann", "bob", "", "kind=redaction", re(w.send("Ann", "bob", "hi"))) }},
		"removed": {act: func(w *world) {
			w.send("Ann", "#ops", "@bob")
			w.do("Ann", parley.SetRole{Room: "#ops", By: "ann", User: "bob"})
		}},
		"disabled": {act: func(w *world) {
			w.do("admin", parley.SetDisabled{User: "bob", Disabled: true})
			w.send("Ann", "bob", "hi")
		}},
		"no password in a closed cluster": {act: func(w *world) {
			w.do("", parley.CreateUser{Name: "Dee"})
			w.subscribe("Dee", "push.test") // anybody can do this for a user without a password
			w.send("Ann", "dee", "hi")
			w.do("admin", parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired, PushHosts: "push.test"}.AsChange()})
		}},
		"host barred": {act: func(w *world) { w.send("Ann", "bob", "hi"); w.policy("other.test", true) }},
		"while off":   {act: func(w *world) { w.policy("", true); w.send("Ann", "bob", "hi"); w.policy("push.test", true) }},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				c.act(w)
				w.want(10)
				w.want(1, c.want...)
				w.want(70)
			})
		})
	}
}

func TestNameOfFileCountsAsText(t *testing.T) {
	m := parley.Message{Attributes: parley.MakeAttributes(map[string]string{parley.AttrFile: parley.File{}.ID.String(), parley.AttrFileName: "layoffs.pdf"})}
	for _, withText := range []bool{false, true} {
		if a := describe(&fsm.Subscriber{}, &m, &record{}, withText); strings.Contains(a.Body, "layoffs") != withText {
			t.Errorf("with text: %v; the notification says %q", withText, a.Body)
		}
	}
}

func TestConversationNotifiesOnceAMinute(t *testing.T) {
	inWorld(t, func(w *world) {
		w.send("Ann", "#ops", "@all 0")
		w.want(11, "Bob < Ann in #Ops: @all 0", "Cy < Ann in #Ops: @all 0")
		var ids []parley.MessageID
		for i := range 15 {
			ids = append(ids, w.send("Ann", "#ops", fmt.Sprint("@all ", i+1)))
			w.want(1)
		}
		w.want(20)
		w.crash() // the next leader must know the cooldown and the messages that it holds back
		w.lead()
		w.do("Cy", parley.Mark{User: "cy", Conversation: "#ops", UpTo: ids[10]})
		w.want(24)
		w.want(2, "Bob < Ann in #Ops: @all 15 (and 14 more)", "Cy < Ann in #Ops: @all 15 (and 3 more)")
		w.wantIdle()
	})
}

func TestWebhookAlertNotifiesAgainWhenItGrows(t *testing.T) {
	inWorld(t, func(w *world) {
		hook := w.addWebhook("Ann", "prometheus")
		w.set("Bob", "notify-all:#Ops", "yes")
		w.post(hook, parley.AlertStateFiring, "*one*")
		w.want(70, "Bob < prometheus (bot) in #Ops: one")
		w.post(hook, parley.AlertStateFiring, "two", "*one*")
		w.want(70, "Bob < prometheus (bot) in #Ops: two")
		w.post(hook, parley.AlertStateResolved, "two", "*one*")
		w.want(140)
	})
}

func TestUrgentRemindsUntilConfirmed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set("Bob", "quiet", "22:00-07:00 UTC")
		id := w.send("Ann", "#ops", "down", urgent)
		w.do("Cy", parley.Mark{User: "cy", Conversation: "#ops", UpTo: id})
		for reminder := range 3 {
			a := w.want(1, "Bob < Urgent: Ann in #Ops: down", "Cy < Urgent: Ann in #Ops: down")[0]
			if a.Tag != id.String() || !a.Urgent || a.Renotify != (reminder > 0) || a.Conversation != "#Ops" {
				w.Errorf("reminder %d: %+v", reminder, a)
			}
			w.want(59)
		}
		w.send("Cy", "#ops", "", "kind=confirm", re(id))
		w.wantIdle()

		w.send("Ann", "#ops", "@cy first", urgent)
		if n := len(w.pass(35 * 60)); n != 30+25 { // Bob from the escalation on
			w.Errorf("it notified %d times", n)
		}
		w.wantIdle()
	})
}

func TestSlowServiceDelaysNoOther(t *testing.T) {
	inWorld(t, func(w *world) {
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		for i := range 2 * maxInFlight {
			user := fmt.Sprint("u", i)
			w.join(user)
			w.set(user, phone, `{"endpoint":"http://other.test/`+user+`"}`)
		}
		w.join("Newest")
		w.subscribe("Newest", "push.test")
		w.send("Cy", "#ops", "@all")
		w.want(4)
		w.send("Ann", "newest", "hi")
		w.want(7, "Bob < Cy in #Ops: @all", "Newest < Cy in #Ops: @all")
		w.want(4, "Newest < Ann: hi")
	})
}

func TestNewLeaderRetriesForTenMinutes(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe("Cy", "other.test")
		const notice = "Cy < Parley: Your device phone at other.test is failing (503 Service Unavailable), so you may miss " +
			"urgent messages. Test it in the web client, or with 'parley notify test'."
		// The order matters, because Cy gets a notice only when the device begins to fail. The notice is queued
		// up to a minute after the message, and has ten minutes of its own.
		for _, outage := range []struct {
			minutes int
			want    []string
		}{
			{9, []string{"Cy < Ann in #Ops: @all", notice}},
			{12, nil},
			{11, nil}, // the device has accepted nothing since the last outage, so there is no new notice
		} {
			w.serveOther(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
			w.send("Ann", "#ops", "@all")
			w.want(60*outage.minutes, "Bob < Ann in #Ops: @all")
			if said := fmt.Sprint(w.sender.Warnings()); !strings.Contains(said, "other.test accepts no notifications (503 ") {
				w.Errorf("warnings: %s", said)
			}
			w.crash()
			w.serveOther(w.service.ServeHTTP)
			w.lead()
			w.want(2, outage.want...) // Bob's device is not notified again
			w.wantIdle()
		}
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// A failed attempt is retried even if its response body stalls and the HTTP client's timeout does
// not interrupt it.
func TestAttemptEndsWithSilentBody(t *testing.T) {
	inWorld(t, func(w *world) {
		silent, never := io.Pipe()
		defer never.Close()
		var asked atomic.Bool
		w.crash()
		w.sender.client.Transport = roundTripper(func(r *http.Request) (*http.Response, error) {
			if asked.Swap(true) {
				return w.RoundTrip(r)
			}
			return &http.Response{StatusCode: http.StatusServiceUnavailable, Body: silent}, nil
		})
		w.lead()
		w.send("Ann", "bob", "hi")
		w.want(30, "Bob < Ann: hi")
	})
}

func TestURLGetsText(t *testing.T) {
	inWorld(t, func(w *world) {
		got := make(chan string, 1)
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			_, password, _ := r.BasicAuth()
			got <- strings.Join([]string{password, r.Header.Get("X-Sequence-ID"), r.Header.Get("X-Priority"), string(body)}, " | ")
		})
		w.set("Cy", phone, `{"endpoint":"https://:secret@other.test/oncall"}`)
		id := w.send("Ann", "cy", "down", urgent)
		if got := <-got; got != "secret | "+id.String()+"-1 | urgent | Urgent: Ann: down" {
			w.Error(got)
		}
	})
}

// Leaders fail at random between any two commands. Each message must still be counted in exactly
// one notification.
func TestNoNotificationIsLost(t *testing.T) {
	for seed := range uint64(20) {
		inWorld(t, func(w *world) {
			random := rand.New(rand.NewPCG(seed, 0))
			w.mu.Lock()
			w.refuse = func() bool { return random.IntN(3) == 0 }
			w.mu.Unlock()
			const messages = 40
			for i := range messages {
				w.send("Ann", []string{"bob", "#ops"}[i%2], "@bob")
				w.pass(i % 9)
			}
			w.pass(90)
			counted, bodies := 0, make(map[string]string)
			for _, a := range w.service.Notifications() {
				if bodies[a.Tag] != a.Body {
					more := 0
					fmt.Sscanf(a.Body, "@bob (and %d more)", &more)
					bodies[a.Tag], counted = a.Body, counted+1+more
				}
			}
			if counted != messages {
				w.Errorf("seed %d: %d messages were counted: %v", seed, counted, bodies)
			}
			w.wantIdle()
		})
	}
}

func TestNothingIsWrittenWithoutDevices(t *testing.T) {
	inWorld(t, func(w *world) {
		w.send("Ann", "bob", "hi")
		w.want(11, "Bob < Ann: hi")
		w.set("Bob", phone, "")
		w.do("Cy", parley.DeleteUser{Name: "cy"})
		last := w.send("Ann", "#ops", "@all", urgent)
		w.wantIdle()
		if w.state.Applied() != last.Index() {
			w.Errorf("%d entries after the message", w.state.Applied()-last.Index())
		}
	})
}

// Attackers exceed the quota of pending deliveries at the push service that Bob uses. Bob must
// still be notified on time.
func TestAttackersDelayOnlyEachOther(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe("Bob", "other.test")
		w.serveOther(func(resp http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/Bob" {
				w.service.ServeHTTP(resp, r)
			}
		})
		w.send("Ann", "bob", "hi")
		w.want(8)
		w.do("admin", parley.CreateRoom{Name: "#noise"})
		for i := range 300 {
			user := fmt.Sprint("u", i)
			w.join(user)
			w.do(user, parley.SetRole{Room: "#noise", By: user, Role: parley.RoomMember})
			for d := range 10 {
				w.set(user, fmt.Sprint(phone, d), fmt.Sprintf(`{"endpoint":"http://other.test/%d/%d"}`, i, d))
			}
			w.send(user, "#noise", "noise", urgent)
		}
		w.want(3, "Bob < Ann: hi")
		if n := len(w.state.PendingDeliveries()); n > maxRecords+1000 {
			w.Errorf("%d records", n)
		}
	})
}

// Two users exhaust their quotas, as dead devices in many rooms would. Others must still get theirs.
func TestTwoUsersLeaveSpaceForOthers(t *testing.T) {
	p := newPending()
	fill := func(user string, urgent bool) int {
		for p.withinQuota(user, urgent) {
			p.put(key{user: user, mailbox: "#ops", message: parley.MessageID(len(p.records) + 1), device: phone}, new(record))
		}
		return p.perUser[user]
	}
	fill("eve", true)
	fill("mallory", true)
	if n := fill("bob", false); n < 1000 {
		t.Errorf("bob has space for %d records", n)
	}
	if ordinary := p.perUser["bob"]; fill("bob", true) == ordinary {
		t.Error("bob has no space for urgent notifications")
	}
}
