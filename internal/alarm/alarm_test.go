package alarm

import (
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

func TestStormRaisesOneAlarmInEachCooldown(t *testing.T) {
	var tracker Tracker
	for _, step := range []struct {
		what            string
		second          int64
		newest          parley.MessageID
		alerts          int
		shows, deferred bool
		confirms        int
	}{
		{"the first alert", 0, 1, 1, true, false, 1},
		{"more in the cooldown", 1, 8, 8, false, true, 1},
		{"its end", 10, 8, 8, true, false, 8},
		{"the newest is resolved", 30, 7, 7, false, false, 8},
		{"an undo of an older one", 31, 7, 8, true, false, 8},
		{"one replaces another", 50, 9, 8, true, false, 8},
		{"all are resolved", 51, 0, 0, false, false, 0},
		{"one comes back", 52, 10, 1, false, true, 1},
		{"it stays", 60, 10, 1, true, false, 1},
		{"it ends as an older one escalates", 70, 5, 1, true, false, 1},
	} {
		var waiting []parley.Alarm
		if step.alerts > 0 {
			waiting = []parley.Alarm{{Alerts: step.alerts, Message: &parley.Message{ID: step.newest, Attributes: "hook=1\n"}}}
		}
		show, deferred := tracker.Update(waiting, time.Unix(step.second, 0))
		if (len(show) > 0) != step.shows || deferred != step.deferred {
			t.Errorf("%s: %d alarms, deferred %t", step.what, len(show), deferred)
		}
		if step.alerts > 0 && tracker.AsShown(&waiting[0]).Alerts != step.confirms {
			t.Errorf("%s: a confirmation does not cover %d alerts", step.what, step.confirms)
		}
	}
}
