package push

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// addURL replaces a user's phone by a URL at other.test.
func (w *world) addURL(user, path string) {
	w.set(user, phone, `{"endpoint":"https://other.test/`+path+`"}`)
}

// answerWith makes other.test answer with a status, and returns the count of its requests. A redirect
// leads to Cy's browser.
func (w *world) answerWith(status int) *atomic.Int32 {
	requests := new(atomic.Int32)
	w.serveOther(func(resp http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		resp.Header().Set("Location", "https://push.test/Cy")
		resp.WriteHeader(status)
		io.WriteString(resp, "a secret of the private network")
	})
	return requests
}

// phoneOf returns the state of a user's phone. Its ID is "" if the user has none.
func (w *world) phoneOf(user string) parley.DeviceStatus {
	for _, d := range w.profile(user).Devices {
		if d.ID == "phone" {
			return d
		}
	}
	return parley.DeviceStatus{}
}

// deviceNotices returns what the cluster has told a user about devices.
func (w *world) deviceNotices(user string) (texts []string) {
	inbox, _ := w.state.Get(parley.Inbox{User: user})
	for _, m := range inbox.Messages {
		if m.Attributes.IsSystem() && strings.HasPrefix(m.Body, "Your device") {
			texts = append(texts, m.Body)
		}
	}
	return texts
}

func (w *world) testPhone(user string) parley.Result {
	w.Helper()
	r, err := w.sender.Test(w.Context(), parley.TestDevice{User: user, ID: "phone"}, w.store)
	if err != nil {
		w.Fatal(err)
	}
	return r
}

func TestOnlyEndedSubscriptionsAreRemoved(t *testing.T) {
	for _, status := range []int{307, 400, 403, 404, 410, 503} {
		for _, browser := range []bool{true, false} {
			inWorld(t, func(w *world) {
				w.addURL("Cy", "cy")
				if browser {
					w.subscribe("Cy", "other.test")
				}
				w.answerWith(status)
				w.send("Ann", "cy", "hi")
				w.want(15 * 60) // it follows no redirect
				d, want := w.phoneOf("Cy"), "is failing"
				if browser && (status == 404 || status == 410) {
					want = "was removed"
					if d.ID != "" {
						w.Errorf("%d: the subscription stays: %+v", status, d)
					}
				} else if d.FailingSince.IsZero() || d.Problem != fmt.Sprint(status, " ", http.StatusText(status)) {
					w.Errorf("%d, browser %v: %+v", status, browser, d)
				}
				if told := w.deviceNotices("Cy"); len(told) != 1 || !strings.Contains(told[0], want) {
					w.Errorf("%d, browser %v: Cy was told %q, want once %q", status, browser, told, want)
				}
			})
		}
	}
}

func TestFailureNotifiesOtherDevicesAndEndsWithASuccess(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set("Cy", "device:laptop", w.profile("Cy").Items[phone])
		w.addURL("Cy", "cy")
		w.answerWith(http.StatusNotFound)
		w.send("Ann", "cy", "hi")
		w.want(12, "Cy < Ann: hi")
		since := w.phoneOf("Cy").FailingSince
		w.crash()
		w.lead()
		got := w.pass(120)
		if len(got) != 1 || got[0].Title != "Parley" || !strings.Contains(got[0].Body, "phone at other.test is failing (404 Not Found)") {
			w.Errorf("the laptop has got %+v", got)
		}
		if failing, users := w.state.FailingDevices(5); users != 1 || !failing[0].FailingSince.Equal(since) {
			w.Errorf("failing since %v: %+v", since, failing)
		}
		w.answerWith(http.StatusOK)
		w.want(40)
		if _, users := w.state.FailingDevices(5); users != 0 || w.phoneOf("Cy").Problem != "" {
			w.Errorf("after a success: %+v", w.phoneOf("Cy"))
		}
	})
}

func TestShortOutageIsNoFailure(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addURL("Cy", "cy")
		w.answerWith(http.StatusBadGateway)
		w.send("Ann", "cy", "hi")
		w.want(17)
		requests := w.answerWith(http.StatusOK)
		w.want(60)
		if told := w.deviceNotices("Cy"); len(told) > 0 || requests.Load() != 1 {
			w.Errorf("%d requests; Cy was told %q", requests.Load(), told)
		}
	})
}

func TestRefusedDeviceRests(t *testing.T) {
	for _, status := range []int{400, 401, 403} {
		inWorld(t, func(w *world) {
			w.addURL("Cy", "cy")
			requests := w.answerWith(status)
			w.send("Ann", "cy", "hi")
			w.want(130)
			w.crash() // the next leader knows of the rest, too
			w.lead()
			w.want(170)
			if requests.Load() != 1 {
				w.Errorf("%d requests after %d", requests.Load(), status)
			}
			w.want(20)
			if requests.Load() == 1 {
				w.Errorf("the rest after %d does not end", status)
			}
			requests = w.answerWith(http.StatusOK)
			w.testPhone("Cy")
			w.want(2)
			if requests.Load() < 2 {
				w.Errorf("a test does not end the rest after %d", status)
			}
		})
	}
}

func TestTestSetsTheStateAndShowsOnlyTheStatus(t *testing.T) {
	inWorld(t, func(w *world) {
		if r := w.testPhone("Bob"); *r.Test != (parley.DeviceTest{Accepted: true, Status: "201 Created"}) {
			w.Errorf("a browser: %+v", r.Test)
		}
		if n := w.want(1, "Bob < Test: This device gets the notifications of Parley.")[0]; n.Conversation != "" {
			w.Errorf("%+v", n)
		}
		w.addURL("Cy", "cy")
		for _, want := range []parley.DeviceTest{
			{Status: "503 Service Unavailable"}, {Accepted: true, Status: "200 OK"}, {Status: "307 Temporary Redirect"},
		} {
			var status int
			fmt.Sscan(want.Status, &status)
			w.answerWith(status)
			if r := w.testPhone("Cy"); *r.Test != want || w.phoneOf("Cy").FailingSince.IsZero() != want.Accepted {
				w.Errorf("got %+v, want %+v; the state is %+v", r.Test, want, w.phoneOf("Cy"))
			}
		}
		w.want(1)
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		if r := w.testPhone("Cy"); r.Test.Status != "no answer in time" {
			w.Errorf("a service that hangs: %+v", r.Test)
		}
	})
}

func TestTestsAreLimited(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addURL("Cy", "cy")
		requests := w.answerWith(http.StatusOK)
		for range testRate.Burst {
			w.testPhone("Cy")
		}
		w.addURL("Cy", "another") // a new device brings no new tokens
		if r := w.testPhone("CY"); r.Reason != parley.ReasonTestRateLimit {
			w.Errorf("one too many: %+v", r)
		}
		if r := w.testPhone("Bob"); r.Test == nil {
			w.Errorf("another user: %+v", r)
		}
		if r := w.testPhone("Ann"); r.Reason != parley.ReasonNoSuchDevice {
			w.Errorf("no device: %+v", r)
		}
		time.Sleep(testRate.Every)
		w.policy("push.test", true)
		if r := w.testPhone("Cy"); r.Reason != parley.ReasonPushHostNotAllowed || int(requests.Load()) != testRate.Burst {
			w.Errorf("%d requests; a host that is no longer allowed: %+v", requests.Load(), r)
		}
		w.policy("other.test", true)
		if r := w.testPhone("Cy"); r.Test == nil {
			w.Errorf("after the wait: %+v", r)
		}
	})
}

func TestDeviceGoesWithTheTokenThatAddedIt(t *testing.T) {
	inWorld(t, func(w *world) {
		var token parley.Token
		token.Issue("cy")
		id := token.Hash.ID()
		w.do("Cy", parley.AddToken{User: "cy", Token: token})
		w.actors["token"] = &parley.Actor{User: "Cy", Incarnation: w.actors["Cy"].Incarnation, Credential: uint64(id), ByToken: true}
		for _, device := range []string{"pager", id.String()} {
			w.do("token", parley.SetProfile{User: "cy", Item: parley.ItemDevice + device, Value: `{"endpoint":"https://other.test/cy"}`})
		}
		if !slices.ContainsFunc(w.profile("Cy").Devices, func(d parley.DeviceStatus) bool { return d.ID == "pager" && d.Token == id }) {
			w.Errorf("devices: %+v", w.profile("Cy").Devices)
		}
		w.do("Cy", parley.RevokeToken{User: "cy", ID: id})
		if left := w.profile("Cy").Devices; len(left) != 1 || left[0].ID != "phone" {
			w.Errorf("devices: %+v", left)
		}
		if told := w.deviceNotices("Cy"); len(told) != 1 || !strings.Contains(told[0], "pager at other.test was removed") {
			w.Errorf("Cy was told %q", told)
		}
	})
}

func TestGotifyGetsJSON(t *testing.T) {
	inWorld(t, func(w *world) {
		got := make(chan string, 10)
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			got <- fmt.Sprint(r.Method, " ", r.URL.RequestURI(), " ", r.Header.Get("Content-Type"), " ", string(body))
		})
		w.addURL("Cy", "gotify/message?token=A1")
		id := w.send("Ann", "cy", "down", urgent)
		link, _ := json.Marshal("https://chat.test/#@Ann/" + id.String())
		want := `POST /gotify/message?token=A1 application/json {"extras":{"client::notification":{"click":{"url":` +
			string(link) + `}}},"message":"down","priority":10,"title":"Urgent: Ann"}`
		if got := <-got; got != want {
			w.Errorf("got  %s\nwant %s", got, want)
		}
		w.send("Cy", "ann", "", "kind=confirm", re(id))
		w.wantIdle()
		if len(got) > 0 {
			w.Errorf("Gotify cannot withdraw, but has got %s", <-got)
		}
	})
}

func TestBrowserGetsASilentReplacement(t *testing.T) {
	for want, end := range map[string]func(*world, parley.MessageID){
		"Confirmed by Cy": func(w *world, id parley.MessageID) { w.send("Cy", "#ops", "", "kind=confirm", re(id)) },
		"Canceled by Ann": func(w *world, id parley.MessageID) { w.send("Ann", "#ops", "", "kind=confirm", re(id)) },
		"":                func(w *world, _ parley.MessageID) { w.pass(31 * 60) }, // nobody has attended to it, so it stays
	} {
		inWorld(t, func(w *world) {
			id := w.send("Ann", "#ops", "@bob down", urgent)
			w.pass(130)
			end(w, id)
			w.wantIdle()
			var got []string
			for _, n := range w.service.Notifications() {
				if n.Silent && !n.Urgent && n.Device == "Bob" && n.Tag == id.String() && n.Conversation == "#Ops" {
					got = append(got, n.Title)
				}
			}
			if strings.Join(got, ", ") != want {
				w.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestReportSaysThatADeviceIsFailing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addURL("Cy", "cy")
		w.answerWith(http.StatusNotFound)
		id := w.send("Ann", "#ops", "@cy down", urgent)
		w.want(2, "Bob < Urgent: Ann in #Ops: @cy down") // it escalates at once
		r, _ := w.state.Get(parley.GetReport{Conversation: "#ops", ID: id, By: "ann"})
		if text := r.Reports[0].Text(time.UTC); !strings.Contains(text, "Cy has a failing device (since Jan 1, 00:00)") {
			w.Errorf("the report: %s", text)
		}
	})
}
