package fsm

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// eventFor returns the event about an urgent message in #ops, or with the ID 0 about its alerts, as a user gets it.
func (s *script) eventFor(user string, id parley.MessageID) *parley.Event {
	account, _ := s.f.Account(user)
	return s.f.WithAlarms(&parley.Event{Kind: parley.EventUrgent, Conversation: "#Ops", Message: id}, user, account.Incarnation)
}

func TestEventsHaveTheSameAlarmsAsTheList(t *testing.T) {
	s := newOpsScript(t)
	s.must("by bob urgenttoken bob a 1 _ #ops", "register Cy v", "by ann urgent Ann #ops @cy down")
	id := s.f.st.urgent[0].ID
	for _, step := range []struct {
		line   string
		alarms int // of all users together
	}{
		{"by ann role ann #ops cy invited", 2}, // Cy has no device, so Bob gets it too
		{"as #ops 3.0 a urgent _ #ops @cy full", 3},
		{"as #ops 3.0 a urgent _ #ops slow", 5},
		{"by ann role ann #ops cy banned", 3},
		{"by bob say confirm 7.0 Bob #ops", 2},
	} {
		s.must(step.line)
		count := 0
		for _, user := range []string{"ann", "bob", "cy"} {
			got := append(s.eventFor(user, id).Alarms, s.eventFor(user, 0).Alarms...)
			if want := s.f.listUrgent(parley.ListUrgent{User: user}).Alarms; !reflect.DeepEqual(got, want) {
				t.Errorf("after %q, the events for %s have %+v, want %+v", step.line, user, got, want)
			}
			count += len(got)
		}
		if count != step.alarms {
			t.Errorf("after %q, there are %d alarms, want %d", step.line, count, step.alarms)
		}
	}
}

func TestEventOmitsAlarmsIfTheRoomHasManyRoutes(t *testing.T) {
	s := newOpsScript(t)
	s.must("by bob urgenttoken bob a 1 _ #ops")
	for routes := 1; routes <= maxRoutesOfEvent+1; routes++ {
		user := fmt.Sprint("u", routes)
		s.must("create "+user, "role "+user+" #ops _ member", "as #ops 3.0 a urgent _ #ops @ann @"+user)
		e, tooMany := s.eventFor("ann", 0), routes > maxRoutesOfEvent
		if e.AlarmsOmitted != tooMany || (len(e.Alarms) == 0) != tooMany {
			t.Errorf("with %d routes, the event is %+v", routes, e)
		}
	}
}
