package web

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// postEvent posts in PagerDuty's format, and returns the key in the answer.
func (w *world) postEvent(hook, body string) (key string) {
	w.Helper()
	r, text := w.do("POST", "/hooks/"+hook, body)
	var answer map[string]string
	err := json.Unmarshal([]byte(text), &answer)
	if err != nil || r.StatusCode != http.StatusAccepted || len(answer) != 2 || answer["status"] != "success" {
		w.Fatalf("%s: %s %s", body, r.Status, text)
	}
	return answer["dedup_key"]
}

func (w *world) wantAlerts(firing, paging int) {
	w.Helper()
	r, err := parley.Ask(w.ctx, w.fake, parley.ListAlerts{Room: "#ops", By: "ann", CountsOnly: true})
	if err != nil || r.Alerts.Firing != firing || r.Alerts.Unconfirmed != paging {
		w.Fatalf("got %+v, %v; want %d firing alerts, of which %d page", r.Alerts, err, firing, paging)
	}
}

func TestAnEventPagesUntilItsKeyIsResolved(t *testing.T) {
	t.Parallel()
	w, hook := urgentHook(t)
	const trigger = `{"routing_key":"secret","event_action":"trigger","dedup_key":"db","links":[{"href":"https://a.example/","text":"Graph"}],
		"payload":{"summary":"Disk full","severity":"error","custom_details":{"free":0}}}`
	for _, body := range []string{
		trigger, trigger, "event_action=acknowledge&dedup_key=db&summary=seen", "event_action=resolve&dedup_key=other&summary=fine",
	} {
		w.postEvent(hook+"?urgent=critical", body)
		w.wantAlerts(1, 1)
	}
	if r, answer := w.do("POST", "/hooks/"+hook, "event_action=resolve"); r.StatusCode != http.StatusBadRequest {
		t.Errorf("a resolve without a key: %s %s", r.Status, answer)
	}
	if key := w.postEvent(hook, "event_action=resolve&dedup_key=db"); key != "db" {
		t.Errorf("the answer has the key %q", key)
	}
	w.wantAlerts(0, 0)
	const text = "*Disk full*\n*severity:* error\n*free:* 0\n[Graph](https://a.example/)"
	if all := w.history(); len(all) != 1 || all[0].Body != text || all[0].Attributes.Get(parley.AttrAlert) != parley.AlertResolved {
		t.Errorf("the room has %+v", all)
	}
}

func TestATriggerWithoutAKeyGetsItsOwn(t *testing.T) {
	t.Parallel()
	w, hook := urgentHook(t)
	w.postEvent(hook, "event_action=trigger&summary=down")
	key := w.postEvent(hook, "event_action=trigger&summary=down")
	w.wantAlerts(2, 2)
	w.postEvent(hook, "event_action=resolve&dedup_key="+key)
	w.wantAlerts(1, 1)
}

func TestAnOrdinaryWebhookStoresAlertsWithoutAWarning(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	for _, body := range []string{
		"down", "event_action=trigger", `{"heartbeat":{"status":0},"monitor":{"id":1}}`, alertGroup("firing", "critical", "", "a"),
	} {
		r, _ := w.do("POST", "/hooks/"+hook, body)
		if text := r.Header.Get("Parley-Warning") + w.newest().Body; strings.Contains(text, "Could not page") {
			t.Errorf("%s: %s", body, text)
		}
	}
	w.wantAlerts(3, 0)
}

func TestUpdatesOfABotNeverPage(t *testing.T) {
	t.Parallel()
	w, hook := urgentHook(t)
	id := w.post(hook+"?urgent=no", "deploying")[0].ID
	for n := range 21 { // the last one becomes a reply
		w.do("POST", "/api/chat.update", "token="+hook+"&ts="+id.String()+"&text=step"+strings.Repeat(".", n))
	}
	if all := w.history(); len(all) != 2 {
		t.Errorf("the room has %+v", all)
	}
	w.wantAlerts(0, 0)
}
