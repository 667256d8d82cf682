package push

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// wantReport checks the report of an urgent message in #ops.
func (w *world) wantReport(id parley.MessageID, want string) {
	w.Helper()
	r, _ := w.state.Get(parley.GetReport{Conversation: "#ops", ID: id, By: "ann"})
	if got := r.Reports[0].Text(time.UTC); got != want {
		w.Fatalf("the report is %q, want %q", got, want)
	}
}

// wantAtOnce checks that exactly these notifications arrive long before the next regular step.
func (w *world) wantAtOnce(want ...string) {
	w.Helper()
	time.Sleep(10 * time.Millisecond)
	w.want(0, want...)
}

func TestUrgentNotifiesAndReportsAtOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		id := w.send("Ann", "#ops", "@bob down", urgent)
		w.wantAtOnce("Bob < Urgent: Ann in #Ops: @bob down")
		w.wantReport(id, "Sent to Bob's browser. Everybody reachable is notified at 00:05.")
		w.send("Ann", "#ops", "@bob @cy down", "kind=edit", re(id))
		w.wantAtOnce("Cy < Urgent: Ann in #Ops: @bob @cy down")
		w.crash()
		w.lead()
		w.want(30)
		w.wantReport(id, "Sent to Bob's browser and Cy's browser. Everybody reachable is notified at 00:05.")
	})
}

func TestUrgentEscalatesBetweenReminders(t *testing.T) {
	inWorld(t, func(w *world) {
		w.do("Ann", parley.SetRoom{Name: "#ops", By: "ann", Change: parley.RoomChange{OnCall: new("bob"), EscalateAfter: new(uint32(20))}})
		w.set("Bob", "muted:#Ops", "yes")
		w.send("Ann", "#ops", "down", urgent)
		w.want(19, "Bob < Urgent: Ann in #Ops: down")
		w.want(2, "Cy < Urgent: Ann in #Ops: down")
	})
}

func TestUrgentEscalatesAtOnceIfTheDeviceFails(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set("Cy", phone, `{"endpoint":"https://other.test/cy"}`)
		w.serveOther(http.NotFound)
		id := w.send("Ann", "#ops", "@cy down", urgent)
		w.wantAtOnce("Bob < Urgent: Ann in #Ops: @cy down")
		w.wantReport(id, "Sent to Bob's browser. Cy has a failing device (since Jan 1, 00:00). Escalated to the whole room.")
	})
}

func TestUrgentNotifiesInvitedUser(t *testing.T) {
	inWorld(t, func(w *world) {
		w.do("Cy", parley.SetRole{Room: "#ops", By: "cy"})
		w.do("Ann", parley.SetRole{Room: "#ops", By: "ann", User: "cy", Role: parley.RoomInvited})
		w.send("Ann", "#ops", "@cy down", urgent)
		w.wantAtOnce("Cy < Urgent: Ann in #Ops: @cy down")
	})
}

func TestSenderIsNotifiedThatNobodyHasConfirmed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.do("Cy", parley.SetRole{Room: "#ops", By: "cy"})
		w.send("Bob", "#ops", "down", urgent)
		w.want(30*60 + 5)
		if got := w.pass(10); len(got) != 1 || got[0].Device != "Bob" || !strings.Contains(got[0].Body, "was not confirmed") {
			w.Errorf("notifications: %+v", got)
		}
	})
}

func TestUrgentEndsWhileNotificationsAreOff(t *testing.T) {
	inWorld(t, func(w *world) {
		w.policy("", false)
		id := w.send("Ann", "#ops", "@bob down", urgent)
		w.want(30*60 + 1)
		w.wantReport(id, "Nobody has confirmed. Bob and Cy had no device. Escalated to the whole room. Nobody is known to have been reached.")
		w.wantIdle()
	})
}

func TestFailingDeviceIsTriedBeforeThePageEscalates(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, http.StatusServiceUnavailable} {
		for _, recovers := range []bool{true, false} {
			inWorld(t, func(w *world) {
				w.subscribe("Cy", "other.test")
				w.answerWith(status)
				w.testPhone("Cy")
				w.serveOther(func(resp http.ResponseWriter, r *http.Request) {
					time.Sleep(2 * time.Second) // a slow answer, for which the escalation must wait
					if recovers {
						w.service.ServeHTTP(resp, r)
					} else {
						resp.WriteHeader(status)
					}
				})
				id := w.send("Ann", "#ops", "@cy down", urgent)
				w.want(1)
				w.wantReport(id, "Sending to Cy. Everybody reachable is notified at 00:05.")
				if recovers {
					w.want(2, "Cy < Urgent: Ann in #Ops: @cy down")
				} else {
					w.want(2, "Bob < Urgent: Ann in #Ops: @cy down")
				}
			})
		}
	}
}

func TestPageThatWasRefusedOnceArrivesAMinuteLater(t *testing.T) {
	inWorld(t, func(w *world) {
		w.subscribe("Cy", "other.test")
		w.answerWith(http.StatusForbidden)
		w.send("Ann", "cy", "down", urgent)
		w.want(1)
		w.serveOther(w.service.ServeHTTP)
		w.want(58)
		w.want(2, "Cy < Urgent: Ann: down")
	})
}
