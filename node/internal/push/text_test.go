package push

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestPolicySaysWhichDevicesGetTitlesAndTexts(t *testing.T) {
	for policy, want := range map[parley.PushText]struct{ browser, ntfy string }{
		parley.PushTextTitles: {"DiskFull, salary, on call", "DiskFull, on call"},
		parley.PushTextOn:     {"DiskFull, salary, on call", "DiskFull, salary, on call"},
		parley.PushTextOff:    {"", ""},
	} {
		inWorld(t, func(w *world) {
			var browser, ntfy string
			w.serveOther(func(_ http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				w.mu.Lock()
				defer w.mu.Unlock()
				ntfy += r.Header.Get("X-Title") + string(body)
			})
			w.set("Bob", parley.ItemDevice+"ntfy", `{"endpoint":"https://other.test/bob"}`)
			w.do("admin", parley.SetPolicy{Change: parley.PolicyChange{PushText: &policy}})
			token := parley.Token{Hash: parley.Hash{1}, Scope: parley.ScopeSend, Room: "#ops", Urgent: true}
			w.do("Ann", parley.AddToken{User: "Ann", Token: token})
			room, _ := w.state.Account("#ops")
			w.actors["#ops"] = &parley.Actor{User: "#ops", Incarnation: room.Incarnation, Credential: uint64(token.Hash.ID()), ByToken: true}

			w.send("#ops", "#ops", "DiskFull\ndetails", "urgent=true")
			w.send("Ann", "Bob", "salary", "urgent=true")
			w.do("Ann", parley.SetRoom{Name: "#ops", By: "ann", Change: parley.RoomChange{OnCall: new("bob")}})
			for _, n := range w.pass(15) {
				browser += n.Title + n.Body
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			for _, word := range []string{"DiskFull", "details", "salary", "on call"} {
				if strings.Contains(browser, word) != strings.Contains(want.browser, word) ||
					strings.Contains(ntfy, word) != strings.Contains(want.ntfy, word) {
					w.Fatalf("push-text %v: browsers got %q and ntfy %q, want the words %+v", policy, browser, ntfy, want)
				}
			}
		})
	}
}
