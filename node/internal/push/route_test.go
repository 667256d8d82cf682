package push

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// fault is what is wrong with a node.
type fault int

const (
	healthy   fault = iota
	refusing        // its connections to push services are refused
	blackHole       // its requests to push services vanish
	frozen          // it does not answer the leader
)

// addPeers makes the leader n1 of five nodes. It returns a function that sets their faults, in the order of
// their names. The remaining nodes are healthy.
func (w *world) addPeers() (setFaults func(...fault)) {
	names := []string{"n1", "n2", "n3", "n4", "n5"}
	var faults sync.Map
	has := func(name string, f fault) bool {
		current, _ := faults.Load(name)
		return current == f
	}
	senders := make(map[string]*Sender)
	for _, name := range names {
		senders[name] = w.newSender("https://"+name+".test", roundTripper(func(r *http.Request) (*http.Response, error) {
			switch {
			case has(name, refusing):
				return nil, syscall.ECONNREFUSED
			case has(name, blackHole):
				<-r.Context().Done()
				return nil, r.Context().Err()
			case r.Method == http.MethodHead:
				return &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}, nil
			}
			return w.RoundTrip(r)
		}))
	}
	w.crash()
	w.sender = senders["n1"]
	w.sender.Peers = func() []string { return names[1:] }
	w.sender.Call = func(ctx context.Context, peer string, body []byte) ([]byte, error) {
		if has(peer, frozen) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return senders[peer].HandleCall(ctx, body)
	}
	w.lead()
	time.Sleep(stepInterval / 2) // so that the test acts between two steps of the leader
	return func(each ...fault) {
		faults.Clear()
		for i, f := range each {
			faults.Store(names[i], f)
		}
	}
}

func TestPeerDeliversWhatTheLeaderCannot(t *testing.T) {
	for name, c := range map[string]struct {
		faults  []fault
		seconds int
		warning string
	}{
		"refused":            {[]fault{refusing}, 1, "push.test (connection refused), and has needed n2 "},
		"black hole":         {[]fault{blackHole}, 6, "push.test (no answer in time), and has needed n2 "},
		"only the last node": {[]fault{blackHole, frozen, blackHole, refusing}, 9, "has needed n5 "},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				setFaults := w.addPeers()
				setFaults(c.faults...)
				id := w.send("Ann", "#ops", "@bob down", urgent)
				w.want(c.seconds, "Bob < Urgent: Ann in #Ops: @bob down")
				w.wantReport(id, "Sent to Bob's browser. Everybody reachable is notified at 00:05.")

				w.send("Bob", "#ops", "", "kind=confirm", re(id))
				w.want(2) // the leader keeps using the node that has worked
				if got := w.service.Notifications(); len(got) != 2 || got[1].Title != "Confirmed by Bob" || got[1].Conversation != "#Ops" {
					w.Errorf("want the page and its withdrawal, got %+v", got)
				}
				w.wantIdle()
				if said := fmt.Sprint(w.sender.Warnings()); !strings.Contains(said, c.warning) {
					w.Errorf("warnings: %s", said)
				}
				setFaults()
				w.want(41)
				if said := w.sender.Warnings(); len(said) > 0 {
					w.Errorf("warnings after the repair: %s", said)
				}
			})
		})
	}
}

func TestManyDevicesArePagedOnceDespiteTwoFaults(t *testing.T) {
	inWorld(t, func(w *world) {
		const users = 2 * maxInFlight
		requests := w.answerWith(http.StatusOK)
		for i := range users {
			user := fmt.Sprint("u", i)
			w.join(user)
			w.addURL(user, user)
		}
		setFaults := w.addPeers()
		setFaults(blackHole)
		w.send("Ann", "#ops", "down", urgent)
		w.pass(15)
		if n := requests.Swap(0); n != users {
			w.Errorf("%d notifications for %d users", n, users)
		}
		setFaults(blackHole, frozen)
		w.pass(60)
		if _, failing := w.state.FailingDevices(1); failing > 0 || requests.Load() != users {
			w.Errorf("%d reminders for %d users, of whom %d have failing devices", requests.Load(), users, failing)
		}
	})
}

func TestDeadServiceIsBlamedOnNoNode(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addPeers()
		w.addURL("Cy", "cy")
		w.serveOther(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		w.send("Ann", "#ops", "@cy down", urgent)
		w.want(22, "Bob < Urgent: Ann in #Ops: @cy down")
		w.pass(60)
		if said := w.sender.Warnings(); len(said) != 1 || !strings.HasPrefix(said[0], "other.test accepts no notifications") {
			w.Errorf("warnings: %s", said)
		}
	})
}

func TestPeerLinksToItselfAndItsAnswerIsFinal(t *testing.T) {
	inWorld(t, func(w *world) {
		setFaults := w.addPeers()
		setFaults(blackHole)
		w.addURL("Cy", "cy")
		links := make(chan string, 5)
		w.serveOther(func(resp http.ResponseWriter, r *http.Request) {
			links <- r.Header.Get("X-Click")
			resp.WriteHeader(http.StatusForbidden)
		})
		if r := w.testPhone("Cy"); r.Test.Status != "403 Forbidden" || len(links) != 1 {
			w.Fatalf("%+v after %d requests", r.Test, len(links))
		}
		if link := <-links; link != "https://n2.test/" {
			w.Errorf("the link is %s", link)
		}
	})
}

func TestPeerCatchesUpAndChecksThePolicy(t *testing.T) {
	inWorld(t, func(w *world) {
		d, _ := w.state.Device("bob", phone)
		j := w.sender.newJob(jobTest, "bob", d.Item)
		j.Applied++
		body, err := json.Marshal(j)
		if err != nil {
			w.Fatal(err)
		}
		time.AfterFunc(time.Millisecond, func() { w.policy("other.test", true) })
		if _, err := w.sender.HandleCall(w.Context(), body); err != nil {
			w.Error(err)
		}
		w.want(1)
	})
}
