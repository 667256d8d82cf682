package fsm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// flood is an attack on #ops, in which its owner ann has written floodHistory short messages.
type flood struct{ attack }

const floodHistory = 100

func newFlood(t *testing.T, limits Limits) *flood {
	f, err := NewInMemory(Config{})
	if err != nil {
		t.Fatal(err)
	}
	a := &flood{attack{testLog: newTestLog(t, f)}}
	a.setLimits(limits)
	a.ann = a.register("ann")
	a.as(a.ann, parley.CreateRoom{Name: "#ops", By: "ann"})
	for range floodHistory {
		a.said = uint64(a.say(a.ann, "#ops", 20).Message)
	}
	return a
}

func (a *flood) setRole(who *parley.Actor, role parley.RoomRole) {
	a.as(who, parley.SetRole{Room: "#ops", By: who.User, Role: role})
}

// join returns a new user, who is a member of #ops.
func (a *flood) join() *parley.Actor {
	who := a.register(fmt.Sprint("user", a.index))
	a.setRole(who, parley.RoomMember)
	return who
}

// addWebhook returns a new webhook of #ops.
func (a *flood) addWebhook(creator *parley.Actor) *parley.Actor {
	_, hash := parley.NewToken("#ops")
	token := parley.Token{Hash: hash, Scope: parley.ScopeSend, Room: "#ops", Urgent: true}
	if r := a.as(creator, parley.AddToken{User: creator.User, Token: token}); r.Code != parley.CodeOK {
		a.t.Fatal(r.Err())
	}
	return &parley.Actor{User: "#ops", Incarnation: a.f.st.directory.get("#ops").incarnation, Credential: uint64(hash.ID()), ByToken: true}
}

// write sends up to n messages of one size. It reports whether all were accepted.
func (a *flood) write(who *parley.Actor, to string, n, size int) bool {
	for range n {
		if a.say(who, to, size).Code != parley.CodeOK {
			return false
		}
	}
	return true
}

// flood pads #ops with short messages, and then sends ever shorter ones until each size is refused.
func (a *flood) flood(who *parley.Actor) {
	a.write(who, "#ops", 1700, 1)
	for _, size := range []int{60_000, 3000, 1} {
		a.write(who, "#ops", 10_000, size)
	}
}

func TestFloodLeavesTheHistory(t *testing.T) {
	t.Parallel()
	attacks := []struct {
		name       string
		manyUsers  bool // they can keep other newcomers from speaking
		floodsRoom func(a *flood)
	}{
		{"one user", false, func(a *flood) { a.flood(a.join()) }},
		{"many users", true, func(a *flood) {
			for range 40 {
				a.flood(a.join())
			}
		}},
		{"leaving and joining", false, func(a *flood) {
			eve := a.join()
			for range 40 {
				a.flood(eve)
				a.setRole(eve, parley.RoomNobody)
				a.setRole(eve, parley.RoomMember)
			}
		}},
		{"webhooks", false, func(a *flood) {
			eve := a.join()
			for range 30 {
				a.flood(a.addWebhook(eve))
			}
			if !a.write(eve, "#ops", 1, 1) {
				a.t.Error("webhooks have silenced their creator")
			}
		}},
		{"edits", false, func(a *flood) {
			eve := a.join()
			for range 100 {
				edit := parley.Attributes("kind=edit\nre=" + a.say(eve, "#ops", 1).Message.String() + "\n")
				a.as(eve, parley.Send{From: eve.User, To: "#ops", Body: strings.Repeat("y", 60_000), Attributes: edit})
			}
			a.flood(eve)
		}},
		{"after a month", false, func(a *flood) {
			eve := a.join()
			a.say(eve, "#ops", 1)
			a.now = a.now.Add(30 * 24 * time.Hour)
			a.flood(eve)
		}},
		{"a new user each hour", false, func(a *flood) {
			for range 10 {
				a.now = a.now.Add(time.Hour)
				a.flood(a.join())
			}
		}},
	}
	for _, attack := range attacks {
		for full, limits := range map[string]Limits{"messages": {MailboxMessages: 3200}, "bytes": {MailboxBytes: 4 << 20}} {
			t.Run(attack.name+"/"+full, func(t *testing.T) {
				a := newFlood(t, limits)
				attack.floodsRoom(a)
				if !attack.manyUsers && !a.write(a.join(), "#ops", 20, 100) {
					t.Error("an honest newcomer cannot speak")
				}
				a.write(a.ann, "#ops", floodHistory, 100)
				if left, _ := a.kept(); left != floodHistory {
					t.Errorf("%d of %d messages are left", left, floodHistory)
				}
			})
		}
	}
}

// TestEvictionIsMeasuredWithoutTheFlood has rooms that are full before the flood, in which one large
// message can evict all short ones.
func TestEvictionIsMeasuredWithoutTheFlood(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, a *flood) {
		if left, _ := a.kept(); left < floodHistory*7/8 {
			t.Errorf("%d of %d messages are left", left, floodHistory)
		}
	}
	t.Run("the room is full", func(t *testing.T) {
		a := newFlood(t, Limits{MailboxBytes: 4 << 20})
		a.write(a.ann, "#ops", 69, 60_000)
		a.flood(a.join())
		check(t, a)
	})
	t.Run("all rooms are full", func(t *testing.T) {
		a := newFlood(t, Limits{MailBytes: 16 << 20})
		a.now = a.now.Add(time.Hour)
		eve := a.join()
		a.write(eve, "#ops", 3000, 100)
		a.as(eve, parley.CreateRoom{Name: "#junk", By: eve.User})
		a.write(eve, "#junk", 120, 60_000)
		a.flood(a.join())
		check(t, a)
	})
}

func TestNewRoomHasNoRateLimit(t *testing.T) {
	t.Parallel()
	a := newFlood(t, Limits{MailboxMessages: 320})
	eve := a.join()
	a.as(a.ann, parley.CreateRoom{Name: "#new", By: "ann"})
	a.as(eve, parley.SetRole{Room: "#new", By: eve.User, Role: parley.RoomMember})
	if !a.write(eve, "#new", 1000, 1) {
		t.Error("a member who has seen all messages was refused")
	}
}

// crowd makes #ops more than half full of messages that are older than all members but ann.
func (a *flood) crowd() { a.write(a.ann, "#ops", int(a.f.Limits().MailboxMessages/2), 1) }

// send sends a short message with attributes to #ops.
func (a *flood) send(who *parley.Actor, attributes string) parley.Result {
	return a.as(who, parley.Send{From: who.User, To: "#ops", Body: "x", Attributes: parley.Attributes(attributes)})
}

const urgentAttribute = "urgent=true\n"

func refersTo(kind string, id parley.MessageID) string {
	return "kind=" + kind + "\nre=" + id.String() + "\n"
}

func TestFloodStopsNoPageOrDeletion(t *testing.T) {
	t.Parallel()
	for name, exhaust := range map[string]func(a *flood, bob *parley.Actor){
		"by the member's own bot": func(a *flood, bob *parley.Actor) { a.flood(bob) },
		"by other new members": func(a *flood, _ *parley.Actor) {
			for range 3 {
				a.flood(a.join())
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newFlood(t, Limits{MailboxMessages: 3200})
			a.crowd()
			bob := a.join()
			webhook := a.addWebhook(bob)
			leak := a.say(bob, "#ops", 20).Message
			page := a.send(a.ann, urgentAttribute).Message
			a.send(a.ann, refersTo(parley.KindCancel, page))
			exhaust(a, bob)
			if a.write(bob, "#ops", 1, 1) {
				t.Fatal("the quota is not used up")
			}
			for what, r := range map[string]parley.Result{
				"urgent message":           a.send(bob, urgentAttribute),
				"webhook's urgent message": a.send(webhook, urgentAttribute),
				"late confirmation":        a.send(bob, refersTo(parley.KindConfirm, page)),
				"deletion":                 a.send(bob, refersTo(parley.KindRedaction, leak)),
			} {
				if r.Code != parley.CodeOK {
					t.Errorf("%s: %v", what, r.Err())
				}
			}
		})
	}
}

func TestUrgentMessagesAreNoWayAroundTheQuota(t *testing.T) {
	t.Parallel()
	a := newFlood(t, Limits{MailboxMessages: 3200})
	a.crowd()
	eve, before := a.join(), a.f.st.directory.get("#ops").count()
	for range 1000 {
		a.send(eve, refersTo(parley.KindCancel, a.send(eve, urgentAttribute).Message))
	}
	if added, want := a.f.st.directory.get("#ops").count()-before, 3200/32+incidentReserve.messages; added != want {
		t.Errorf("eve has added %d messages, want %d", added, want)
	}
}

func TestNameOfDeletedCreatorCannotSilenceWebhook(t *testing.T) {
	t.Parallel()
	a := newFlood(t, Limits{MailboxMessages: 3200})
	a.crowd()
	creator := a.join()
	webhook := a.addWebhook(creator)
	a.must(&parley.Actor{Root: true}, parley.DeleteUser{Name: creator.User})
	eve := a.register(creator.User)
	a.setRole(eve, parley.RoomMember)
	a.flood(eve)
	if r := a.say(webhook, "#ops", 20); r.Code != parley.CodeOK {
		t.Error(r.Err())
	}
}
