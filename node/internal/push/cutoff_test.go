package push

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

const (
	cutOffText = " < Urgent: n3 is cut off, and cannot page for #Ops. Check the monitoring."
	bobWarned  = "Bob" + cutOffText
	cyWarned   = "Cy" + cutOffText
)

// lastNode is a world whose node can lose its leader. Ann has a webhook, which can act as the user "pager".
type lastNode struct {
	*world
	pager fsm.Webhook
	cutAt atomic.Pointer[time.Time] // nil while there is a leader
}

func atLastNode(t *testing.T, test func(*lastNode)) {
	inWorld(t, func(w *world) {
		n := &lastNode{world: w}
		n.pager = n.issueWebhook("pager", true)
		go w.sender.WarnWhileCutOff(w.Context(), "n3", func() Contact {
			if at := n.cutAt.Load(); at != nil {
				return Contact{CutOffFor: time.Since(*at)}
			}
			return Contact{HasLeader: true}
		})
		time.Sleep(stepInterval / 4) // so that the test never acts at the moment of a poll
		test(n)
	})
}

func (n *lastNode) issueWebhook(label string, urgent bool) fsm.Webhook {
	token := parley.Token{Scope: parley.ScopeSend, Room: "#ops", Label: label, Urgent: urgent}
	token.Issue("Ann")
	n.do("Ann", parley.AddToken{User: "Ann", Token: token})
	room, err := n.state.Account("#ops")
	if err != nil {
		n.Fatal(err)
	}
	n.actors[label] = &parley.Actor{User: room.Name, Incarnation: room.Incarnation, Credential: uint64(token.Hash.ID()), ByToken: true}
	return fsm.Webhook{Room: "#ops", Token: token.Hash.ID()}
}

func (n *lastNode) loseLeader() {
	n.crash()
	n.pass(0)
	n.cutAt.Store(new(time.Now()))
}

func postOfOutage(start int64, state parley.AlertState) parley.Post {
	return parley.Post{
		Message: parley.Send{To: "#ops", Body: "The shop is down"},
		Alerts:  []parley.Alert{{Fingerprint: 1, State: state, StartsAt: start}},
	}
}

func TestCutOffNodeWarnsThreeTimesUntilItHasALeader(t *testing.T) {
	atLastNode(t, func(n *lastNode) {
		n.set("Bob", parley.ItemQuiet, "00:00-23:59 UTC")
		second := n.issueWebhook("second", true)
		refuse := func() {
			n.sender.NoteRefusedPost(n.pager, postOfOutage(1, parley.AlertStateUrgent))
			n.sender.NoteRefusedPost(second, postOfOutage(1, parley.AlertStateUrgent))
		}
		n.loseLeader()
		for _, silence := range []int{59, 598, 598} {
			refuse()
			n.want(silence)
			n.want(2, bobWarned, cyWarned)
		}
		refuse()
		n.want(3600)

		n.cutAt.Store(nil)
		n.want(2)
		n.loseLeader()
		n.want(120) // the earlier posts are forgotten
		refuse()
		n.want(2, bobWarned, cyWarned)
	})
}

func TestCutOffNodeWarnsWhoeverIsOnCallOfAnAlertThatWasPaging(t *testing.T) {
	atLastNode(t, func(n *lastNode) {
		n.do("admin", parley.SetRoom{Name: "#ops", Change: parley.RoomChange{OnCall: new("cy")}})
		n.do("pager", postOfOutage(1, parley.AlertStateUrgent))
		n.loseLeader()
		n.want(61, cyWarned)
	})
}

func TestCutOffNodeEscalatesIfWhoeverIsOnCallHasNoDevice(t *testing.T) {
	for noEscalation, warned := range map[bool][]string{false: {bobWarned, cyWarned}, true: nil} {
		atLastNode(t, func(n *lastNode) {
			n.do("admin", parley.SetRoom{Name: "#ops", Change: parley.RoomChange{OnCall: new("ann"), NoEscalation: &noEscalation}})
			n.loseLeader()
			n.sender.NoteRefusedPost(n.pager, postOfOutage(1, parley.AlertStateUrgent))
			n.want(61, warned...)
		})
	}
}

func TestCutOffNodeIgnoresPostsThatWouldNotPage(t *testing.T) {
	atLastNode(t, func(n *lastNode) {
		ordinary := n.issueWebhook("ordinary", false)
		confirmed := postOfOutage(1, parley.AlertStateUrgent)
		n.send("Bob", "#ops", "", "kind=confirm", "re="+n.do("pager", confirmed).Message.String())
		n.loseLeader()
		n.sender.NoteRefusedPost(n.pager, confirmed)
		n.sender.NoteRefusedPost(n.pager, postOfOutage(2, parley.AlertStateFiring))
		n.sender.NoteRefusedPost(n.pager, postOfOutage(2, parley.AlertStateResolved))
		next := postOfOutage(2, parley.AlertStateUrgent)
		n.sender.NoteRefusedPost(ordinary, next)
		n.sender.NoteRefusedPost(fsm.Webhook{Room: "#ops", Token: 7}, next)
		n.want(120)
		n.sender.NoteRefusedPost(n.pager, next)
		n.want(2, bobWarned, cyWarned)
	})
}

func TestCutOffWarningIsRetriedWhileItIsTrue(t *testing.T) {
	atLastNode(t, func(n *lastNode) {
		fail := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }
		n.subscribe("Bob", "other.test")
		n.serveOther(fail)
		n.loseLeader()
		n.sender.NoteRefusedPost(n.pager, postOfOutage(1, parley.AlertStateUrgent))
		n.want(300, cyWarned)
		n.serveOther(n.service.ServeHTTP)
		n.want(120, bobWarned)

		n.serveOther(fail)
		n.want(300, cyWarned)
		n.cutAt.Store(nil)
		n.want(2)
		n.serveOther(n.service.ServeHTTP)
		n.want(600)
	})
}
