package web

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/parley-chat/parley/api/parley"
)

func TestRequestsOfSendersAreShown(t *testing.T) {
	t.Parallel()
	archive, err := txtar.ParseFile("testdata/senders.txtar")
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(archive.Files); i += 2 {
		w, hook := urgentHook(t) // a new one, because a text that is already paging would not get a message
		sender, want := archive.Files[i], string(archive.Files[i+1].Data)
		head, body, _ := strings.Cut(strings.ReplaceAll(string(sender.Data), "TOKEN", hook), "\n\n")
		lines := strings.Split(head, "\n")
		var headers []string
		for _, line := range lines[1:] {
			headers = append(headers, strings.SplitN(line, ": ", 2)...)
		}
		request := strings.Fields(lines[0])
		if r, answer := w.do(request[0], request[1], body, headers...); r.StatusCode != http.StatusOK {
			t.Errorf("%s: %s %s", sender.Name, r.Status, answer)
			continue
		}
		m := w.newest()
		got := fmt.Sprintf("urgent=%t alert=%s\n%s\n", m.Attributes.Urgent(), m.Attributes.Get(parley.AttrAlert), m.Body)
		if got != want {
			t.Errorf("%s: got\n%s\nwant\n%s", sender.Name, got, want)
		}
	}
}

func (w *world) newest() parley.Message {
	w.Helper()
	r, err := parley.Ask(w.ctx, w.fake, parley.History{Of: "#ops", By: "ann", Limit: 1})
	if err != nil || len(r.Messages) == 0 {
		w.Fatalf("the newest message: %v, %v", r.Messages, err)
	}
	return r.Messages[0]
}

// TestNoTextIsDropped puts a word into many places of a post, beside other text that would earn it an "ok".
func TestNoTextIsDropped(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	posts := []string{
		"text=R&D needle", "text=a&text=needle", "text=a&note=needle", "host=db1&needle=1", "channel=needle is down",
		"needle: see https://a.example/?a=1&title=x", `needle in payload={"text":"a"}`, "payload=needle", `text=needle&payload={"title":"a"}`,
		"{needle} is down", `{"text":"say "needle""}`, `[{"text":"needle"}]`, "<Message>needle</Message>",
		"text=see https://a.example/?a=1&channel=2 needle", `{"text":"a","markdown":"needle"}`, `{"title":"a","short":"a needle"}`,
		strings.Repeat("a=1&", 2000) + "b=needle",
		strings.Repeat(`{"a":`, 100) + `"needle"` + strings.Repeat("}", 100),
		`{"embeds":` + strings.Repeat(`[`, 100) + `"needle"` + strings.Repeat("]", 100) + "}",
	}
	for _, name := range strings.Fields("text title message Body markdown_text pretext footer fields blocks attachments actions embeds other") {
		for _, value := range []string{`"needle"`, `["a","needle"]`, `{"other":"needle"}`, `[{"text":"needle"}]`} {
			field := fmt.Sprintf("%q:%s", name, value)
			posts = append(posts, `{"content":"a",`+field+`}`, `{"attachments":[{"description":"a",`+field+`}]}`)
		}
	}
	for _, post := range posts {
		w.post(hook, post, "Content-Type", "application/x-www-form-urlencoded") // what curl -d says
		if got := w.newest().Body; !strings.Contains(got, "needle") {
			t.Errorf("%.200s is shown as %.200q", post, got)
		}
	}
}

func TestDamagedFormsAreRefused(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	const title = "--b\r\nContent-Disposition: form-data; name=title\r\n\r\nBackup"
	for rest, want := range map[string]int{
		"": http.StatusOK, // only the last boundary is missing
		"\r\n--b\r\nno header\r\n\r\ndb1 has failed\r\n--b--\r\n":                   http.StatusBadRequest,
		"\r\n--b\r\nContent-Disposition: form-data; name=f; filename=a\r\n\r\nhalf": http.StatusBadRequest,
	} {
		if r, answer := w.do("POST", "/hooks/"+hook, title+rest, "Content-Type", "multipart/form-data; boundary=b"); r.StatusCode != want {
			t.Errorf("%q: %s %s", rest, r.Status, answer)
		}
	}
}

// TestZFSNoticesEachRefusal: the ZFS Event Daemon ignores the status, and searches the answer.
func TestZFSNoticesEachRefusal(t *testing.T) {
	t.Parallel()
	w, hook, own := newRoom(t)
	refusal := regexp.MustCompile(`"error" *:.*"message" *: *"[^"]`)
	for _, token := range []string{"", "wrong", own, hook} {
		if _, answer := w.do("POST", "/hooks/"+token, `{"text":""}`); !refusal.MatchString(answer) {
			t.Errorf("token %q: %s", token, answer)
		}
	}
}

func TestGetOfAWebhookAsksForPostWhateverTheToken(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	for _, token := range []string{"wrong", hook} {
		if r, answer := w.do("GET", "/hooks/"+token, ""); r.StatusCode != 405 || !strings.Contains(answer, "takes POST") {
			t.Errorf("token %q: %s %s", token, r.Status, answer)
		}
	}
}

func TestClientsOfNtfyAndGotifyGetJSON(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	for path, post := range map[string]string{"/": `{"topic":"x","message":"a"}`, "/message": `{"message":"a"}`} {
		if _, answer := w.do("POST", "/hooks/"+hook+path, post); answer != `{"ok":true}`+"\n" {
			t.Errorf("%s: %s", post, answer)
		}
	}
}

// The fake cluster stores no files. test/e2e has those that are stored.
func TestAFileThatIsNotStoredIsReported(t *testing.T) {
	t.Parallel()
	w, hook, _ := newRoom(t)
	const file = `{"filename":"job.log","base64":"eA=="}`
	r, _ := w.do("POST", "/hooks/"+hook, `{"message":"failed","attachments":[`+file+`]}`)
	all, warning := w.history(), r.Header.Get("Parley-Warning")
	if len(all) != 2 || all[0].Body != "failed" || all[1].Body != warning || !strings.HasPrefix(warning, `Could not store the file "job.log": `) {
		t.Errorf("the warning is %q, and the room has %+v", warning, all)
	}
	r, answer := w.do("POST", "/hooks/"+hook, `{"attachments":[`+strings.Repeat(file+",", 11)+`]}`)
	if r.StatusCode != http.StatusBadRequest || !strings.Contains(answer, "limit 10") {
		t.Errorf("11 files: %s %s", r.Status, answer)
	}
}

func TestNoURLIsFetched(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	w, hook, _ := newRoom(t)
	const post = `{"attach":"URL","attachments":[{"image_url":"URL"}],"embeds":[{"image":{"url":"URL"}}]}`
	w.post(hook, strings.ReplaceAll(post, "URL", server.URL), "Attach", server.URL)
	server.Close()
	if got := w.newest().Body; requests.Load() != 0 || strings.Count(got, server.URL) != 4 {
		t.Errorf("%d requests for %q", requests.Load(), got)
	}
}

// The Host header of a bot's upload is not checked, so a foreign site could try passwords there.
func TestBotUploadTakesNoPassword(t *testing.T) {
	t.Parallel()
	w, _, own := newRoom(t)
	for authorization, refused := range map[string]bool{basic("correct horse"): true, "": true, "Bearer " + own: false} {
		r, answer := w.do("POST", "/api/uploads/F1", "x", "Authorization", authorization, "Host", "evil.example")
		if (r.StatusCode == http.StatusUnauthorized) != refused {
			t.Errorf("%q: %s %s", authorization, r.Status, answer)
		}
	}
}

func TestUploadURLHasOnlyTheTokenOfAWebhook(t *testing.T) {
	t.Parallel()
	w, hook, own := newRoom(t)
	for token, inURL := range map[string]bool{hook: true, own: false} {
		_, answer := w.do("GET", "/api/files.getUploadURLExternal?filename=a.png&length=1", "",
			"Authorization", "Bearer "+token, "Host", "chat.example", "X-Forwarded-Proto", "https")
		if !strings.Contains(answer, `"upload_url":"https://chat.example/api/uploads/F`) || strings.Contains(answer, token) != inURL {
			t.Error(answer)
		}
	}
}
