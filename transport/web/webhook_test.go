package web

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/wait"
)

// newRoom returns a world in which ann has the room #ops, a webhook for it, and a token of her own.
func newRoom(t *testing.T) (w *world, hook, own string) { return newRoomWith(t, Config{}) }

// newRoomWith is newRoom with a configuration of the gateway.
func newRoomWith(t *testing.T, cfg Config) (w *world, hook, own string) {
	w = newWorld(t, cfg)
	w.call("CreateUser", `{"name":"ann","password":"correct horse"}`, 200, "")
	w.call("CreateRoom", `{"name":"#ops"}`, 200, "", "Authorization", basic("correct horse"))
	return w, w.issue(parley.Token{Scope: parley.ScopeSend, Room: "#ops", Label: "alerts"}), w.issue(parley.Token{Scope: parley.ScopeSend})
}

// issue gives ann a token, and returns its text.
func (w *world) issue(t parley.Token) string {
	text := t.Issue("ann")
	r, err := parley.Do(w.ctx, w.auth.Root(), parley.Request{Command: parley.AddToken{User: "ann", Token: t}})
	if err = errors.Join(err, r.Err()); err != nil {
		w.Fatal(err)
	}
	return string(text)
}

// post posts to a webhook, and returns the history of its room.
func (w *world) post(hook, body string, headers ...string) []parley.Message {
	w.Helper()
	if r, answer := w.do("POST", "/hooks/"+hook, body, headers...); r.StatusCode != 200 || answer != "ok" && answer != "ok\n"+r.Header.Get("Parley-Warning")+"\n" {
		w.Fatalf("%.200q: %s %s", body, r.Status, answer)
	}
	return w.history()
}

// history returns the messages of #ops, without the notices of the cluster.
func (w *world) history() []parley.Message {
	w.Helper()
	r, err := parley.Ask(w.ctx, w.fake, parley.History{Of: "#ops", By: "ann"})
	if err != nil {
		w.Fatal(err)
	}
	return slices.DeleteFunc(r.Messages, func(m parley.Message) bool { return m.Attributes.IsSystem() })
}

func zipped(text string) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	z.Write([]byte(text))
	z.Close()
	return b.String()
}

// TestHookTakesAllForms covers the encodings of a post. Posts of real senders are tested end to end.
func TestHookTakesAllForms(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	for _, c := range []struct{ post, text, name, kind string }{
		{post: `{"text":"disk &lt;full&gt;\n<https://a.example/1|n1> 1 < 2 > 0"}`, text: "disk <full>\n[n1](https://a.example/1) 1 < 2 > 0"},
		{post: "\ufeff" + `{"text":1.50,"username":"a\tb"}`, text: "1.50", name: "a b"},
		{post: `{"text":true,"username":"x` + strings.Repeat("ä", 250) + `"}`, text: "true", name: "x" + strings.Repeat("ä", 39)},
		{post: "{\"text\":\"a\n\x1b[31mC:\\Windows\xff\",}", text: "a\nC:\\Windows\ufffd"},
		{post: `{"text":"x","blocks":{"text":[]},"attachments":[null,{"fields":{}},[]]}`, text: "x"},
		{post: `{"attachments":[{"fallback":"build failed"}]}`, text: "build failed"},
		{post: `{"attachments":{"image_url":"https://a.example/p.png"}}`, text: "[image](https://a.example/p.png)"},
		{post: `{"text":"12:100:3 fe80::a:b :x::green_book: :nothing:"}`, text: "12:100:3 fe80::a:b ❌📗 :nothing:"},
		{post: `{"text":"C:\users` + strings.Repeat("\n1", 2000) + `"}`, text: `C:\users` + strings.Repeat("\n1", 2000)},
		{post: `{"text":"down<!here><@ann><@bob> @channel <https://a.example | a>"}`, text: "down @here @ann @bob @channel [a](https://a.example)"},
		{post: `{"text":"@channel, a@channel.org @channel/lib","link_names":"1"}`, text: "@all, a@channel.org @channel/lib"},
		{post: `text=a%5Cn%09"%0Ab&attachments={"title":"lone"}`, text: "a\\n\t\"\nb\n*lone*"},
		{post: `{"title":"Backup","message":"db1 has failed"}`, text: "*Backup*\ndb1 has failed"},
		{post: `{"content":"as for Discord"}`, text: "as for Discord"},
		{post: `title=Backup&body=as+for+Apprise`, text: "*Backup*\nas for Apprise"},
		{post: "db1 has failed: <none> & \"C:\\new\" +1%20\n", text: `db1 has failed: <none> & "C:\new" +1%20`},
		{post: "load=5 is high", kind: "application/x-www-form-urlencoded", text: "load=5 is high"},
		{post: zipped(`{"text":"small"}`), text: "small"},
		{post: "a=1&payload=" + url.QueryEscape(`{"text":"a+b c"}`), text: "a+b c"},
		{post: `payload={"text": "R&D: 95% of C++"}`, text: "R&D: 95% of C++"},
		{post: `payload=%7B"text":"95%+full%21"%7D&a=1`, text: "95% full!"},
		{post: "--b\r\nContent-Disposition: form-data; name=payload\r\n\r\n{\"text\":\"part\"}\r\n--b--\r\n", kind: "multipart/form-data; boundary=b", text: "part"},
		{post: `{"text":"` + strings.Repeat(`db is down\n`, 100_000) + `"}`, text: strings.Repeat("db is down\n", 5950) + "… cut here: 94050 more lines with 1034549 bytes missing"},
	} {
		all := w.post(hook, c.post, "Content-Type", c.kind, "Host", "parley:3000")
		if m := all[len(all)-1]; m.From != "#ops" || m.Body != c.text || m.Attributes.Get(parley.AttrName) != cmp.Or(c.name, "alerts") {
			t.Errorf("%.200q: got %q from %s %q, want %.200q", c.post, m.Body[max(0, len(m.Body)-200):], m.From, m.Attributes, c.text)
		}
	}
}

func TestBotsLearnWhyTheyAreRefused(t *testing.T) {
	t.Parallel()
	w, hook, own := newRoom(t)
	refused := func(path, post string, status int, want string) {
		t.Helper()
		r, answer := w.do("POST", path, post)
		var e callError
		json.Unmarshal([]byte(answer), &e)
		explained := e.Message+e.Detail != "" && (e.Message == "") == strings.HasPrefix(path, "/api/")
		if r.StatusCode != status || e.Error != want || !explained || e.Reason == "" || e.Class == "" ||
			(r.Header.Get("Retry-After") != "") != (status == 503) {
			t.Errorf("%.20s %.200q: %s %s, want %d %s", path, post, r.Status, answer, status, want)
		}
	}
	refused("/hooks/wrong", `{"text":"x"}`, 401, "invalid_auth")
	refused("/hooks/"+own, `{"text":"x"}`, 403, "restricted_action")
	refused("/hooks/"+hook, `{"text":" "}`, 400, "no_text")
	refused("/hooks/"+hook, `{x`, 400, "invalid_payload")
	refused("/hooks/"+hook, "\x00\x01", 400, "invalid_payload")
	refused("/hooks/"+hook, "token=secret&channel=ops", 400, "no_text")
	refused("/api/chat.postMessage", zipped(strings.Repeat(" ", maxAnonymousPost+1)), 200, "msg_too_long")
	refused("/api/chat.postMessage", "text=x&channel=ops", 200, "invalid_auth")
	refused("/api/chat.postMessage", "text=x&channel=other&token="+hook, 200, "channel_not_found")
	refused("/api/chat.postMessage", "text=x&channel=other&token="+own, 200, "channel_not_found")
	refused("/api/chat.update", "text=x&channel=ops&ts=1.2&token="+hook, 200, "message_not_found")
	refused("/api/chat.postMessage", `{"token":"wrong","text":}`, 200, "invalid_auth") // before it is parsed
	refused("/api/chat.postMessage", `{"token":"`+hook+`"}`, 200, "no_text")
	refused("/api/chat.delete", "", 200, "unknown_method")

	w.call("Send", `{"to":"#ops","body":"typed"}`, 200, "", "Authorization", basic("correct horse"))
	typed := w.post(hook, `{"text":"x"}`)[0].ID.String()
	for _, token := range []string{hook, own} {
		refused("/api/chat.update", "text=x&channel=ops&ts="+typed+"&token="+token, 200, "cant_update_message")
	}
	if err := w.memory.Acquire(w.ctx, "", w.memory.Size()); err != nil { // so all posts have returned theirs
		t.Fatal(err)
	}
	refused("/hooks/"+hook, `{"text":"x"}`, 503, "service_unavailable")
}

// TestNewMessageAfterEditLimit: an alert and a bot begin a new message after 20 edits.
func TestNewMessageAfterEditLimit(t *testing.T) {
	w, hook, _ := newRoom(t)
	alert := func(status string, n int) string {
		return fmt.Sprintf(`{"version":"4","groupKey":"g","alerts":[{"status":%q,"fingerprint":"a","labels":{"n":%d}}]}`, status, n)
	}
	for n := range 21 {
		if all := w.post(hook, alert("firing", n)); len(all) != 1 || !strings.Contains(all[0].Body, fmt.Sprint("n=", n)) {
			t.Fatalf("after %d edits: %+v", n, all)
		}
	}
	all := w.post(hook, alert("resolved", 0))
	if len(all) != 2 || !strings.Contains(all[1].Body, "RESOLVED") || all[0].Attributes.Get(parley.AttrAlert) != "" {
		t.Fatalf("resolved: %+v", all)
	}
	for m, same := range map[parley.MessageID]bool{all[0].ID: false, all[1].ID: true} {
		_, answer := w.do("POST", "/api/chat.update", fmt.Sprintf(`{"channel":"#OPS","ts":"%v","text":"new"}`, m), "Authorization", "Bearer "+hook)
		if !strings.Contains(answer, `"ok":true`) || strings.Contains(answer, m.String()) != same {
			t.Errorf("edit of %v: %s", m, answer)
		}
	}
}

// TestHistoryHasTheNewestStateOfAnAlert: each edit replaces or removes the state, even if the text stays.
func TestHistoryHasTheNewestStateOfAnAlert(t *testing.T) {
	w, hook, _ := newRoom(t)
	check := func(m parley.Message, want string) {
		t.Helper()
		if m.Attributes.Get(parley.AttrAlert) != want || m.Attributes.Get(parley.AttrName) != "alerts" {
			t.Errorf("want the alert %q with the name of the webhook: %q", want, m.Attributes)
		}
	}
	const group = `{"groupKey":"g","alerts":[{"status":"resolved","labels":{"n":1}},{"status":%q,"labels":{"n":2}}]}`
	check(w.post(hook, fmt.Sprintf(group, "firing"))[0], parley.AlertFiring)
	check(w.post(hook, fmt.Sprintf(group, "resolved"))[0], parley.AlertResolved)

	posted := w.post(hook, `{"attachments":[{"text":"disk","color":"danger"}]}`)[1]
	check(posted, parley.AlertFiring)
	for _, edit := range []struct{ color, want string }{{"good", parley.AlertResolved}, {"", ""}} {
		body := fmt.Sprintf(`{"ts":"%v","attachments":[{"text":"disk","color":%q}]}`, posted.ID, edit.color)
		w.do("POST", "/api/chat.update", body, "Authorization", "Bearer "+hook)
		check(w.post(hook, `{"text":"another message"}`)[1], edit.want)
	}
}

func TestOnlyAlertmanagerRepeatsByMistake(t *testing.T) {
	t.Parallel()
	for agent, want := range map[string]int{"Alertmanager/0.35.0": 1, "curl/8": 2} {
		w, hook, _ := newRoom(t)
		w.post(hook, `{"text":"x"}`, "User-Agent", agent)
		if got := len(w.post(hook, `{"text":"x"}`, "User-Agent", agent)); got != want {
			t.Errorf("%s: %d messages, want %d", agent, got, want)
		}
	}
}

// urgentHook returns a world with a webhook that may page.
func urgentHook(t *testing.T) (w *world, hook string) {
	w, _, _ = newRoom(t)
	return w, w.issue(parley.Token{Scope: parley.ScopeSend, Room: "#ops", Urgent: true})
}

// alertGroup returns a post of Alertmanager with one alert for each host. more has further fields.
func alertGroup(status, severity, more string, hosts ...string) string {
	var alerts []string
	for _, host := range hosts {
		alerts = append(alerts, fmt.Sprintf(`{"status":%q,"fingerprint":%q,"labels":{"host":%q,"severity":%q},"startsAt":"2026-03-01T09:00:00Z"}`,
			status, host, host, severity))
	}
	return fmt.Sprintf(`{"groupKey":"g","status":%q,%s"alerts":[%s]}`, status, more, strings.Join(alerts, ","))
}

func TestWhatMakesAPostUrgent(t *testing.T) {
	t.Parallel()
	w, hook := urgentHook(t)
	const green = `{"attachments":[{"text":"up","color":"good"}]}`
	for i, c := range []struct {
		query, priority, post string
		want                  bool
	}{
		{"", "", "a is down", true},
		{"?urgent", "", "b is down", true},
		{"?urgent=true", "", `{"text":"c is down"}`, true},
		{"?urgent=false", "", "d is down", false},
		{"?urgent=no", "5", "e is down", false},
		{"?urgent=critical", "", "f is down", true},
		{"", "1", "g is down", true},
		{"?tags=white_check_mark", "", "g is up", false},
		{"?urgent", "", green, false},
		{"", "5", green, false},
		{"", "", alertGroup("firing", "critical", "", "a"), true},
		{"?urgent=no", "", alertGroup("firing", "critical", "", "h"), false},
		{"?urgent", "", alertGroup("firing", "warning", "", "b"), true},
		{"?urgent=1", "", alertGroup("firing", "warning", "", "c"), true},
		{"?urgent", "5", alertGroup("resolved", "critical", "", "d"), false},
		{"?urgent=critical", "", alertGroup("firing", "Critical", "", "e"), true},
		{"?urgent=critical", "", alertGroup("firing", "warning", `"commonLabels":{"severity":"critical"},`, "f"), false},
		{"?urgent=critical,page", "", alertGroup("firing", "page", "", "g"), true},
	} {
		all := w.post(hook+c.query, c.post, "X-Priority", c.priority)
		if len(all) != i+1 || all[i].Attributes.Urgent() != c.want {
			t.Fatalf("%+v: got %+v", c, all[len(all)-1])
		}
	}
}

func TestAPostThatCouldNotPageSaysSo(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	const warning = "Could not page: this webhook was not made for urgent messages (parley token issue --urgent)."
	for _, c := range []struct{ path, post, answer, ending string }{
		{"/hooks/" + hook, "down", "ok\n" + warning + "\n", "down"},
		{"/hooks/" + hook, alertGroup("firing", "critical", "", "a"), "ok\n" + warning + "\n", "UTC"},
		{"/hooks/" + hook, `{"text":"down"}`, "ok", "down"},
		{"/hooks/" + hook, `{"text":"` + strings.Repeat("x", 100_000) + `"}`, "ok", "bytes missing"},
		{"/api/chat.postMessage", "text=down&token=" + hook, `"warning":"` + warning + `"}` + "\n", "down"},
	} {
		r, answer := w.do("POST", c.path+"?urgent", c.post)
		if r.StatusCode != 200 || !strings.HasSuffix(answer, c.answer) || r.Header.Get("Parley-Warning") != warning {
			t.Errorf("%.100s: %s %q %v", c.post, r.Status, answer, r.Header)
		}
		all := w.history()
		if m := all[len(all)-1]; m.Attributes.Urgent() || !strings.HasPrefix(m.Body, warning+"\n") || !strings.HasSuffix(m.Body, c.ending) {
			t.Errorf("%.100s: the message is %.200q with %q", c.post, m.Body, m.Attributes)
		}
	}
}

func TestATruncatedPostResolvesNothing(t *testing.T) {
	t.Parallel()
	w, hook := urgentHook(t)
	w.post(hook+"?urgent", alertGroup("firing", "critical", `"truncatedAlerts":19,`, "a"))
	all := w.post(hook+"?urgent", alertGroup("resolved", "critical", `"truncatedAlerts":19,`, "a"))
	if len(all) != 1 || !strings.Contains(all[0].Body, "[UNKNOWN:19]") || all[0].Attributes.Get(parley.AttrAlert) != "" {
		t.Fatalf("after the truncated end: %+v", all)
	}
	w.wantAlerts(1, 1)
}

func TestAGroupOfThousandsPagesOnceAndEnds(t *testing.T) {
	t.Parallel()
	w, hook := urgentHook(t)
	var hosts []string
	for i := range 3 * parley.MaxAlerts {
		hosts = append(hosts, fmt.Sprint("db", i))
	}
	for _, status := range []string{"firing", "firing", "resolved"} {
		slices.Reverse(hosts)
		all := w.post(hook+"?urgent", alertGroup(status, "critical", "", hosts...))
		if len(all) != 1 || !all[0].Attributes.Urgent() || all[0].Attributes.Get(parley.AttrAlert) != status {
			t.Fatalf("%s: %d messages, the last with %q", status, len(all), all[len(all)-1].Attributes)
		}
	}
	all := w.post(hook+"?urgent", alertGroup("firing", "critical", "", hosts...))
	if m := all[len(all)-1]; !m.Attributes.Urgent() || m.Attributes.Get(parley.AttrEdited) != "" {
		t.Errorf("the resolved message was still open: %q", m.Attributes)
	}
}

// TestAnEditThatAddsAlertsHasWhatClientsShow covers the attributes that clients take from an edit.
func TestAnEditThatAddsAlertsHasWhatClientsShow(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	const notes = `"commonAnnotations":{"summary":"@ann look"},`
	first := w.post(hook, alertGroup("firing", "warning", notes, "a"))[0]
	w.post(hook, alertGroup("firing", "warning", notes, "a", "b"))
	r, err := parley.Ask(w.ctx, w.fake, parley.History{Of: "#ops", By: "ann", AsSent: true})
	if err != nil {
		t.Fatal(err)
	}
	edit := r.Messages[len(r.Messages)-1].Attributes
	for key, want := range map[string]string{
		"kind": "edit", "re": first.ID.String(), "again": "true", "alert": "firing", "mentions": "ann", "name": "alerts", "alerts": "",
	} {
		if edit.Get(key) != want {
			t.Errorf("want %s=%s in %q", key, want, edit)
		}
	}
}

func TestHookLogsInOnce(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	w.logins.Store(0)
	w.post(hook, `{"text":"hello"}`)
	if n := w.logins.Load(); n != 1 {
		t.Errorf("a post logged in %d times", n)
	}
}

// A post logs in before its body arrives, which can take long.
func TestHookRevokedDuringAPostIsRefused(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	w.logins.Store(0)
	nc, err := net.Dial("tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	const body = `{"text":"too late"}`
	fmt.Fprintf(nc, "POST /hooks/%s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", hook, w.addr, len(body))
	wait.Until(t, "the login", func() bool { return w.logins.Load() == 1 })
	w.call("RevokeToken", `{"user":"ann"}`, 200, "", "Authorization", basic("correct horse"))
	fmt.Fprint(nc, body)
	response, err := http.ReadResponse(bufio.NewReader(nc), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusUnauthorized {
		t.Errorf("got status %s, want 401", response.Status)
	}
}
