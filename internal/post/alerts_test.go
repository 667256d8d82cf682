package post

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

const testToken = "parley_0123456789abcdefghijklmnop"

// parseUrgent parses a post to an urgent webhook.
func parseUrgent(t *testing.T, body string) Post {
	t.Helper()
	o := Options{MaxText: 64 << 10, Webhook: true, Token: testToken, Paging: Paging{all: true}}
	if strings.HasPrefix(body, "--b") {
		o.ContentType = "multipart/form-data; boundary=b"
	}
	p, err := Parse([]byte(body), o)
	if err != nil {
		t.Fatalf("%s: %v", body, err)
	}
	return p
}

func TestARecoveryResolvesOnlyItsOwnKey(t *testing.T) {
	const heartbeat = `{"heartbeat":{"status":%s},"monitor":{"id":%d,"name":"shop"},"msg":"timeout"}`
	for _, c := range []struct{ format, down, up, title string }{
		{`{"event_action":%q,"dedup_key":%d,"payload":{"summary":"a <b> & c"}}`, "trigger", "resolve", "a <b> & c"},
		{`{"event_action":%q,"dedup_key":"disk/%d"}`, "TRIGGERED", "RESOLVED", "disk/1"},
		{`event_action=%s&dedup_key=%d&summary=R&D`, "trigger", "resolve", "R&D"},
		{`event_action=%s&dedup_key=%d&payload.summary=disk`, "trigger", "resolve", "disk"},
		{`event_action=%s&dedup_key=%d&payload[summary]=disk`, "trigger", "resolve", "disk"},
		{`event_action=%s&dedup_key=%d&payload={"summary":"disk"}`, "trigger", "resolve", "disk"},
		{heartbeat, "0", "1", "shop is down"},
		{heartbeat, `"0"`, `"1"`, "shop is down"},
		{`{"alerts":[{%s,"job":%d}}]}`, `"status":"firing","labels":{"a":1,"b":2`, `"status":"resolved","labels":{"b": 2, "a": 1`, "a=1"},
		{"--b\r\nContent-Disposition: form-data; name=data\r\n\r\n" + heartbeat + "\r\n--b--\r\n", "0", "1", "shop is down"},
		{`{"alerts":[{"status":%q,"labels":{"alertname":"DiskFull","instance":"db-%d"}}]}`, "firing", "resolved", "DiskFull on db-1"},
		{`{"alerts":[{"status":%q,"labels":{"alertname":"Stuck","queue":%d}}]}`, "firing", "resolved", "Stuck · queue=1"},
	} {
		alertOf := func(state string, key int) parley.Alert {
			p := parseUrgent(t, fmt.Sprintf(c.format, state, key))
			if len(p.Alerts) != 1 || p.Alerts[0].Keyless {
				t.Fatalf("%s with %s: %+v", c.format, state, p)
			}
			return p.Alerts[0]
		}
		down, up, other := alertOf(c.down, 1), alertOf(c.up, 1), alertOf(c.up, 2)
		if down.State != parley.AlertStateUrgent || down.Title != c.title || up.State != parley.AlertStateResolved ||
			up.Fingerprint != down.Fingerprint || other.Fingerprint == down.Fingerprint {
			t.Errorf("%s: down is %+v, up %+v, and another up %+v", c.format, down, up, other)
		}
	}
}

func TestWithoutAKeyOnlyTheOutagePages(t *testing.T) {
	for _, c := range []struct{ format, down, up string }{
		{`{"text":"shop","state":%q}`, "alerting", "ok"},
		{`text=shop&status=%s`, "not ok", "UP"},
		{`{"event_data":{"status":%q}}`, "triggered", "resolved"},
		{`{"text":"shop","severity":%q}`, "critical", "cleared"},
		{`{"text":"shop","severity":"critical","status":%q}`, "open", "resolved"},
		{`{"topic":"a","message":"shop","priority":5,"tags":[%q,"eu"]}`, "red_circle", "green_circle"},
		{`{"topic":"a","message":"shop","priority":3,"tags":[%q]}`, "warning", "white_check_mark"},
		{`{"type":"AdaptiveCard","body":[{"style":%q,"items":[{"style":"Default","text":"shop"}]}]}`, "Attention", "Good"},
		{`{"attachments":[{"contentType":"application/vnd.microsoft.card.adaptive",
			"content":{"body":[{"style":"good"},{"color":%q,"text":"shop"}]}}]}`, "warning", "good"},
		{`{"cards":[{"sections":[{"widgets":[{"keyValue":{"content":"<font color='%s'>shop</font>"}}]}]}]}`, "#DD0000", "#36A64F"},
		{`{"title":"Uptime-Kuma","message":"[shop] [%s] 200","priority":8}`, "🔴 Down", "✅ Up"},
		{`{"event_action":"0","payload":{"summary":"[Uptime Kuma Monitor %s] [shop]"}}`, "🔴 Down", "✅ Up"},
		{`{"text":"%s\n\n*Description:* 200"}`, "🔴 [shop] went down", "### ✅ [shop] is back online"},
		{`{"card":{"header":{"title":{"content":"UptimeKuma Alert: [%s] shop"}}}}`, "Down", "UP"},
		{`{"msgtype":"markdown","markdown":{"title":"[%[1]s] shop","text":"## [%[1]s] shop"}}`, "DOWN", "UP"},
		{`{"content":%q}`, "🔴 shop is down.", "🟢 shop is up."},
		{`{"msgtype":"m.text","body":"shop: %s 2 time(s) in a row"}`, "failed", "passing successfully"},

		// One good sign does not hide an outage.
		{`{"text":"shop","status":"ok","color":%q}`, "danger", "#439FE0"},
		{`{"text":"shop","color":"good","status":%q}`, "down", ""},
		{`{"text":"shop","color":"good","status":%q}`, "error", ""},
		{`{"text":"shop","status":"up","state":%q}`, "CRITICAL", "OK"},
		{`{"text":"shop","disk":{"status":"ok"},"status":%q}`, "", "ok"},
		{`[shop] [%s] the page says [✅ Up]`, "🔴 Down", "✅ Up"},
		{`{"alerts":["disk"],"status":%q}`, "firing", "resolved"},
	} {
		if p := parseUrgent(t, fmt.Sprintf(c.format, c.down)); !p.Urgent() || !p.Alerts[0].Keyless {
			t.Errorf("%s with %q: %+v", c.format, c.down, p)
		}
		if p := parseUrgent(t, fmt.Sprintf(c.format, c.up)); len(p.Alerts) > 0 || p.Alert != parley.AlertResolved {
			t.Errorf("%s with %q: %+v", c.format, c.up, p)
		}
	}
}

func TestTheTitleOfAKeylessAlertSaysWhatIsWrong(t *testing.T) {
	for _, body := range []string{
		"shop is down\nsince noon",
		`{"title":"shop is down","title_link":"https://a.example/","text":"since noon"}`,
		`{"attachments":[{"title":":helmet_with_white_cross: Gatus","text":"*shop* is down"}]}`,
		`{"text":"Uptime Kuma Alert\nshop is down"}`,
	} {
		if got := parseUrgent(t, body).Alerts[0].Title; got != "shop is down" {
			t.Errorf("%s: %q", body, got)
		}
	}
}

func TestNoPartOfTheTokenIsInATitle(t *testing.T) {
	for _, format := range []string{
		`{"title":%q}`,
		`{"text":"a","username":%q}`,
		`{"event_action":"trigger","payload":{"summary":%q}}`,
		`{"heartbeat":{"status":0},"monitor":{"id":1,"name":%q}}`,
		`{"alerts":[{"status":"firing","labels":{"instance":%q}}]}`,
	} {
		for _, padding := range []int{0, parley.MaxAlertTitle - 25} {
			p := parseUrgent(t, fmt.Sprintf(format, strings.Repeat("x", padding)+testToken))
			if strings.Contains(p.Name+p.Text+p.Alerts[0].Title, testToken[:10]) {
				t.Errorf("%s: %+v", format, p)
			}
		}
	}
}

func TestEachAlertOfAGroupHasItsOwnMentions(t *testing.T) {
	p := parseUrgent(t, `{"groupKey":"g","message":"@cy look, and @ann too","alerts":[
		{"fingerprint":"a","annotations":{"summary":"@Ann your disk"}},
		{"fingerprint":"b","annotations":{"summary":"<@ben> or mail dan@example.org"}},
		{"fingerprint":"c"}]}`)
	var got []string
	for _, a := range p.Alerts {
		got = append(got, a.Mentions)
	}
	slices.Sort(got)
	if want := []string{"@ann @cy", "@ben @cy", "@cy"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnOutageInAnUnusualPostPages(t *testing.T) {
	for _, body := range []string{
		`{"event_action":"trigger","dedup_key":" "}`,
		`{"event_action":"trigger","dedup_key":"db","message":"\n"}`,
		`{"heartbeat":{"status":0},"monitor":{"id":1},"msg":" "}`,
		`{"heartbeat":{"status":503},"monitor":{"id":1}}`,
		`{"groupKey":"g","status":"firing","alerts":[]}`,
		`{"alerts":[{"status":"resolved","fingerprint":"a"},{"status":"firing","fingerprint":"a"}]}`,
	} {
		// The gateway refuses a post without a text, and the cluster takes the first alert of each fingerprint.
		if p := parseUrgent(t, body); p.Text == "" || !p.Urgent() || p.Alerts[0].State != parley.AlertStateUrgent {
			t.Errorf("%s: %+v", body, p)
		}
	}
}

func TestCredentialsOfMonitorsAreNotShown(t *testing.T) {
	for _, body := range []string{
		`{"event_type":"trigger","service_key":"hunter2","description":"shop"}`,
		`{"event_action":"trigger","integrationKey":"hunter2","summary":"shop"}`,
		`{"heartbeat":{"status":0},"monitor":{"id":1,"url":"https://ann:hunter2@shop.example/health?key=hunter2"}}`,
		`{"heartbeat":null,"monitor":{"name":"shop","databaseConnectionString":"postgres://ann:hunter2@db"}}`,
	} {
		if text := parseUrgent(t, body).Text; strings.Contains(text, "hunter2") || !strings.Contains(text, "shop") {
			t.Errorf("%s: %q", body, text)
		}
	}
}

func TestAHugeKeyIsAnsweredWithAShortOneThatWorksToo(t *testing.T) {
	huge := strings.Repeat("<", 100_000)
	trigger := parseUrgent(t, "event_action=trigger&dedup_key="+huge)
	if n := len(trigger.Event.Key); n > 255 {
		t.Errorf("the key for the answer has %d bytes", n)
	}
	for key, want := range map[string]bool{huge: true, trigger.Event.Key: true, huge + "2": false} {
		resolve := parseUrgent(t, "event_action=resolve&dedup_key="+key)
		if got := resolve.Alerts[0].Fingerprint == trigger.Alerts[0].Fingerprint; got != want {
			t.Errorf("a key of %d bytes resolves it: got %t, want %t", len(key), got, want)
		}
	}
}
