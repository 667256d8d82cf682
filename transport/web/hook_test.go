package web

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/parleytest"
)

func TestHook(t *testing.T) {
	w := newWorld(t, Config{})
	w.call("CreateUser", `{"name":"ann","password":"correct horse"}`, 200, "")
	w.call("CreateRoom", `{"name":"#ops"}`, 200, "", "Authorization", basic("correct horse"))
	token := func(t parley.Token) string {
		text := t.Issue("ann")
		r, err := parley.Do(w.ctx, w.auth.Admin(), parley.Request{Command: parley.AddToken{User: "ann", Token: t}})
		if err = errors.Join(err, r.Err()); err != nil {
			w.Fatal(err)
		}
		return "/hooks/" + string(text)
	}
	hook := token(parley.Token{Scope: parley.ScopeSend, Room: "#ops", Label: "alerts"})
	unlimited := token(parley.Token{})
	sent := make(chan parley.Send, 1)
	w.fake.OnStart(func(r parley.Request) (none parleytest.Fault) {
		sent <- r.Command.(parley.Send)
		return none
	})
	for _, c := range []struct{ what, post, name, text string }{
		{"text", `{"text":"disk &lt;full&gt;\n<https://a.example/1|n1> 1 < 2 > 0"}`, "alerts", "disk <full>\nn1 https://a.example/1 1 < 2 > 0"},
		{"form", "payload=" + url.QueryEscape(`{"text":"a+b","username":"ci"}`), "ci", "a+b"},
		{"Alertmanager", `{"channel":"#other","username":"Alertmanager","attachments":[{"title":"[FIRING:1] Disk","title_link":"http://am:9093",
			"text":"","fallback":"[FIRING:1] Disk | http://am:9093","color":"danger","mrkdwn_in":["text"],
			"fields":[{"title":"node","value":"n1","short":true}]}]}`, "Alertmanager", "[FIRING:1] Disk http://am:9093\nnode: n1"},
		{"blocks", `{"text":"short","blocks":[{"type":"header","text":{"type":"plain_text","text":"Down"}},{"type":"divider"},
			{"type":"section","fields":[{"type":"mrkdwn","text":"*n1*"}]}]}`, "alerts", "Down\n*n1*"},
		{"fallback", `{"attachments":[{"fallback":"build failed"}]}`, "alerts", "build failed"},
	} {
		r, answer := w.do("POST", hook, c.post)
		if r.StatusCode != 200 || answer != "ok" {
			t.Errorf("%s: %s %s", c.what, r.Status, answer)
			continue
		}
		got := <-sent
		if got.From != "#ops" || got.To != "#ops" || got.Body != c.text || got.Attributes.Kind() != parley.KindNotice || got.Attributes.Get(parley.AttrName) != c.name {
			t.Errorf("%s: got %+v, want %q from %s", c.what, got, c.text, c.name)
		}
	}
	for _, c := range []struct {
		path, post string
		status     int
		want       string
	}{
		{"/hooks/wrong", `{"text":"x"}`, 401, "UNAUTHENTICATED"},
		{unlimited, `{"text":"x"}`, 403, "a token for one room"}, // in a URL, it would give away too much
		{hook, `{"text":""}`, 400, "no text"},
		{hook, `x`, 400, "no JSON"},
	} {
		if r, answer := w.do("POST", c.path, c.post); r.StatusCode != c.status || !strings.Contains(answer, c.want) {
			t.Errorf("%s %s: %s %s, want %d %s", c.path, c.post, r.Status, answer, c.status, c.want)
		}
	}
}
