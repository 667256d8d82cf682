package push

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

const urgent = "urgent=true"

func re(id parley.MessageID) string { return "re=" + id.String() }

func TestWhatRings(t *testing.T) {
	for name, c := range map[string]struct {
		act  func(*world)
		want []string
	}{
		"direct":     {func(w *world) { w.say("Cy", "bob", "hi") }, []string{"Bob < Cy: hi"}},
		"to oneself": {func(w *world) { w.say("Bob", "bob", "hi") }, []string{"Bob < Bob: hi"}},
		"anonymous":  {func(w *world) { w.say("", "bob", "hi") }, []string{"Bob < Somebody: hi"}},
		"name":       {func(w *world) { w.say("Ann", "#ops", "@BOB\nhi") }, []string{"Bob < Ann in #Ops: @BOB hi"}},
		"all":        {func(w *world) { w.say("Cy", "#ops", "@all @bob") }, []string{"Bob < Cy in #Ops: @all @bob"}},
		"marked room": {func(w *world) {
			w.set("Cy", "notify-all:#Ops", "yes")
			w.say("Bob", "#ops", "👍", "kind=reaction", re(w.say("Ann", "#ops", "hi")))
		}, []string{"Cy < Ann in #Ops: hi"}},
		"corrected name": {func(w *world) { w.say("Ann", "#ops", "@bob", "kind=edit", re(w.say("Ann", "#ops", "@cy"))) }, []string{"Bob < Ann in #Ops: @bob"}},
		"behind a flood": {func(w *world) {
			for i := range 1000 {
				w.say("Ann", "#ops", map[int]string{500: "@bob"}[i])
			}
		}, []string{"Bob < Ann in #Ops: @bob"}},
		"long text":        {func(w *world) { w.say("Ann", "bob", strings.Repeat("<", 60_000)) }, []string{"Bob < Ann: " + strings.Repeat("<", 199) + "…"}},
		"without text":     {func(w *world) { w.policy("push.test", false); w.say("Ann", "bob", "secret") }, []string{"Bob < Ann: A new message"}},
		"fetched, unread":  {func(w *world) { w.do("Bob", parley.Ack{User: "bob", UpTo: w.say("Ann", "bob", "hi")}) }, []string{"Bob < Ann: hi"}},
		"day in that zone": {func(w *world) { w.set("Bob", "quiet", "22:00-07:00 Asia/Tokyo"); w.say("Ann", "bob", "hi") }, []string{"Bob < Ann: hi"}},
		"shared device": {func(w *world) {
			w.set("Cy", phone, w.profile("Bob").Items[phone])
			w.say("Ann", "#ops", "@all")
		}, []string{"Bob < Ann in #Ops: @all"}},

		"read in room": {act: func(w *world) {
			w.do("Bob", parley.Mark{User: "bob", Conversation: "#ops", UpTo: w.say("Ann", "#ops", "@bob")})
		}},
		"read in talk": {act: func(w *world) {
			w.do("Bob", parley.Mark{User: "bob", Conversation: "ann", UpTo: w.say("Ann", "bob", "hi")})
		}},
		"muted room":   {act: func(w *world) { w.set("Bob", "muted:#Ops", "yes"); w.say("Ann", "#ops", "@bob", urgent) }},
		"muted person": {act: func(w *world) { w.set("Bob", "muted:Ann", "yes"); w.say("Ann", "bob", "hi") }},
		"quiet hours":  {act: func(w *world) { w.set("Bob", "quiet", "22:00-07:00 Europe/Berlin"); w.say("Ann", "bob", "hi") }},
		"taken back":   {act: func(w *world) { w.say("Ann", "bob", "", "kind=redaction", re(w.say("Ann", "bob", "hi"))) }},
		"removed": {act: func(w *world) {
			w.say("Ann", "#ops", "@bob")
			w.do("Ann", parley.SetRole{Room: "#ops", By: "ann", User: "bob"})
		}},
		"disabled": {act: func(w *world) {
			w.do("admin", parley.SetDisabled{User: "bob", Disabled: true})
			w.say("Ann", "bob", "hi")
		}},
		"no password in a closed cluster": {act: func(w *world) {
			w.do("", parley.CreateUser{Name: "Dee"})
			w.subscribe("Dee", "push.test") // by a stranger
			w.say("Ann", "dee", "hi")
			w.do("admin", parley.SetPolicy{Policy: parley.Policy{Auth: parley.AuthRequired, PushHosts: "push.test"}})
		}},
		"host barred": {act: func(w *world) { w.say("Ann", "bob", "hi"); w.policy("other.test", true) }},
		"while off":   {act: func(w *world) { w.policy("", true); w.say("Ann", "bob", "hi"); w.policy("push.test", true) }},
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
		if a := describe(&fsm.Subscriber{}, &m, &note{}, withText); strings.Contains(a.Body, "layoffs") != withText {
			t.Errorf("with text: %v; the alert says %q", withText, a.Body)
		}
	}
}

func TestConversationRingsOnceAMinute(t *testing.T) {
	inWorld(t, func(w *world) {
		w.say("Ann", "#ops", "@all 0")
		w.want(11, "Bob < Ann in #Ops: @all 0", "Cy < Ann in #Ops: @all 0")
		var ids []parley.MessageID
		for i := range 15 {
			ids = append(ids, w.say("Ann", "#ops", fmt.Sprint("@all ", i+1)))
			w.want(1)
		}
		w.want(20)
		w.crash() // the next leader knows of the pause, and of what waits
		w.lead()
		w.do("Cy", parley.Mark{User: "cy", Conversation: "#ops", UpTo: ids[10]})
		w.want(24)
		w.want(2, "Bob < Ann in #Ops: @all 15 (and 14 more)", "Cy < Ann in #Ops: @all 15 (and 3 more)")
		w.wantIdle()
	})
}

func TestAlertOfProgramRingsWhenItGrows(t *testing.T) {
	inWorld(t, func(w *world) {
		hook := parley.Token{Scope: parley.ScopeSend, Room: "#ops", Label: "prometheus"}
		hook.Issue("ann")
		w.do("Ann", parley.AddToken{User: "ann", Token: hook})
		room, _ := w.state.Account("#ops")
		w.actors["#Ops"] = &parley.Actor{User: "#Ops", Incarnation: room.Incarnation, Credential: uint64(hook.Hash.ID())}
		w.set("Bob", "notify-all:#Ops", "yes")
		w.say("#Ops", "#ops", "*one*", "firing=1 1", "key=k", "kind=notice")
		w.want(70, "Bob < prometheus (program) in #Ops: one")
		w.say("#Ops", "#ops", "two", "firing=2 2", "key=k", "kind=notice")
		w.want(70, "Bob < prometheus (program) in #Ops: two")
		w.say("#Ops", "#ops", "resolved", "firing=0 0", "key=k", "kind=notice")
		w.wantIdle()
	})
}

func TestUrgentRingsUntilConfirmed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set("Bob", "quiet", "22:00-07:00 UTC")
		id := w.say("Ann", "#ops", "down", urgent)
		w.do("Cy", parley.Mark{User: "cy", Conversation: "#ops", UpTo: id})
		for round := range 3 {
			a := w.want(1, "Bob < Urgent: Ann in #Ops: down", "Cy < Urgent: Ann in #Ops: down")[0]
			if a.Tag != id.String() || !a.Urgent || a.Renotify != (round > 0) || a.Conversation != "#Ops" {
				w.Errorf("round %d: %+v", round, a)
			}
			w.want(59)
		}
		w.say("Cy", "#ops", "", "kind=confirm", re(id))
		w.wantIdle()

		w.say("Ann", "#ops", "@cy only", urgent)
		if n := len(w.pass(35 * 60)); n != 30 {
			w.Errorf("it rang %d times", n)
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
		w.say("Cy", "#ops", "@all")
		w.want(4)
		w.say("Ann", "newest", "hi")
		w.want(7, "Bob < Cy in #Ops: @all", "Newest < Cy in #Ops: @all")
		w.want(4, "Newest < Ann: hi")
	})
}

func TestNewLeaderRetriesForTenMinutes(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe("Cy", "other.test")
		for minutes, want := range map[int][]string{9: {"Cy < Ann in #Ops: @all"}, 11: nil} {
			w.serveOther(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
			w.say("Ann", "#ops", "@all")
			w.want(60*minutes, "Bob < Ann in #Ops: @all")
			if said := fmt.Sprint(w.sender.Warnings()); !strings.Contains(said, "other.test takes no alerts (503 ") {
				w.Errorf("warnings: %s", said)
			}
			w.crash()
			w.serveOther(w.service.ServeHTTP)
			w.lead()
			w.want(2, want...) // Bob's device does not ring again
			w.wantIdle()
		}
	})
}

func TestGoneDevicesAreRemoved(t *testing.T) {
	for status, stays := range map[int]bool{404: false, 410: false, 403: false, 429: true, 307: true} {
		inWorld(t, func(w *world) {
			w.subscribe("Cy", "other.test")
			w.serveOther(func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "https://push.test/Cy", status) })
			w.say("Ann", "cy", "hi")
			if w.want(20); stays != (w.profile("Cy").Items[phone] != "") {
				w.Errorf("status %d: profile %v", status, w.profile("Cy").Items)
			}
		})
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// TestAttemptEndsWithSilentBody: the next attempt follows, also if no time limit of the client ends the body.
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
		w.say("Ann", "bob", "hi")
		w.want(30, "Bob < Ann: hi")
	})
}

func TestUrgentOfDeletedUserEnds(t *testing.T) {
	inWorld(t, func(w *world) {
		w.say("Ann", "bob", "down", urgent)
		id := w.say("Ann", "#ops", "@cy down", urgent)
		w.want(1, "Bob < Urgent: Ann: down", "Cy < Urgent: Ann in #Ops: @cy down")
		w.do("Ann", parley.DeleteUser{Name: "ann"})
		w.want(61, "Cy < Urgent: Ann in #Ops: @cy down")
		w.say("Cy", "#ops", "", "kind=confirm", re(id))
		w.wantIdle()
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
		id := w.say("Ann", "cy", "down", urgent)
		if got := <-got; got != "secret | "+id.String()+" | urgent | Urgent: Ann: down" {
			w.Error(got)
		}
	})
}

// TestNoAlertIsLost lets leaders fail between any two commands. Each message must be counted in one alert.
func TestNoAlertIsLost(t *testing.T) {
	for seed := range uint64(20) {
		inWorld(t, func(w *world) {
			random := rand.New(rand.NewPCG(seed, 0))
			w.mu.Lock()
			w.refuse = func() bool { return random.IntN(3) == 0 }
			w.mu.Unlock()
			const messages = 40
			for i := range messages {
				w.say("Ann", []string{"bob", "#ops"}[i%2], "@bob")
				w.pass(i % 9)
			}
			w.pass(90)
			told, bodies := 0, make(map[string]string)
			for _, a := range w.service.Alerts() {
				if bodies[a.Tag] != a.Body {
					more := 0
					fmt.Sscanf(a.Body, "@bob (and %d more)", &more)
					bodies[a.Tag], told = a.Body, told+1+more
				}
			}
			if told != messages {
				w.Errorf("seed %d: %d messages were told: %v", seed, told, bodies)
			}
			w.wantIdle()
		})
	}
}

func TestNothingIsWrittenWithoutDevices(t *testing.T) {
	inWorld(t, func(w *world) {
		w.say("Ann", "bob", "hi")
		w.want(11, "Bob < Ann: hi")
		w.set("Bob", phone, "")
		w.do("Cy", parley.DeleteUser{Name: "cy"})
		last := w.say("Ann", "#ops", "@all", urgent)
		if w.wantIdle(); w.state.Applied() != last.Index() {
			w.Errorf("%d entries after the message", w.state.Applied()-last.Index())
		}
	})
}

// TestStrangersDelayOnlyEachOther: strangers have more alerts than there is space for, at the service that Bob uses.
func TestStrangersDelayOnlyEachOther(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe("Bob", "other.test")
		w.serveOther(func(answer http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/Bob" {
				w.service.ServeHTTP(answer, r)
			}
		})
		w.say("Ann", "bob", "hi")
		w.want(8)
		w.do("admin", parley.CreateRoom{Name: "#noise"})
		for i := range 300 {
			user := fmt.Sprint("u", i)
			w.join(user)
			w.do(user, parley.SetRole{Room: "#noise", By: user, Role: parley.RoomMember})
			for d := range 10 {
				w.set(user, fmt.Sprint(phone, d), fmt.Sprintf(`{"endpoint":"http://other.test/%d/%d"}`, i, d))
			}
			w.say(user, "#noise", "ring", urgent)
		}
		w.want(3, "Bob < Ann: hi")
		if n := len(w.state.PendingDeliveries()); n > manyNotes+1000 {
			w.Errorf("%d notes", n)
		}
	})
}

// TestTwoUsersLeaveSpaceForOthers: two users take all notes that they get. Dead devices in many rooms do that.
func TestTwoUsersLeaveSpaceForOthers(t *testing.T) {
	ns := readNotes(nil)
	fill := func(user string, urgent bool) int {
		for ns.haveSpace(user, urgent) {
			ns.put(key{user, "#ops", parley.MessageID(len(ns.all) + 1), phone}, new(note))
		}
		return ns.ofUser[user]
	}
	fill("eve", true)
	fill("mallory", true)
	if n := fill("bob", false); n < 1000 {
		t.Errorf("bob has space for %d notes", n)
	}
	if ordinary := ns.ofUser["bob"]; fill("bob", true) == ordinary {
		t.Error("bob has no space for urgent alerts")
	}
}
