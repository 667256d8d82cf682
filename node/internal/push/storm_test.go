package push

import (
	"fmt"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// The storm has news for four phones every ten seconds, which is twice what ntfy's rate limit allows.
func TestLongStormDoesNotStopOtherReminders(t *testing.T) {
	withAlerts(t, func(w *world) {
		ntfy := w.useNtfy(append(team(4), "dan", "eve")...)
		mentions := " @" + strings.Join(team(4), " @")
		alerts := 0
		storm := func(minutes int) {
			for range 6 * minutes {
				alerts++
				w.fire(fmt.Sprint("db-", alerts, mentions))
				w.pass(10)
			}
		}
		storm(5)
		w.post(w.addWebhook("Ann", "quiet"), parley.AlertStateUrgent, "@dan the shop is down")
		w.send("Ann", "#ops", "@eve help", urgent)
		storm(15)

		got := make(map[string]int)
		for _, r := range ntfy.Requests() {
			got[r.Topic]++
		}
		if got["dan"] < 5 || got["eve"] < 5 {
			w.Errorf("notifications by phone: %v; want at least 5 for dan and for eve", got)
		}
	})
}
