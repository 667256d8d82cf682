package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// testFilesOfBots checks the files that bots and webhooks send to #ops. hook and user are two tokens that
// may send there.
func testFilesOfBots(t *testing.T, nodes []*local.Node, reader *client.Client, hook, user string) {
	at := func(node int, token string) harness.FileClient {
		return harness.NewFileClient(t, client.Config{}, nodes[node], token)
	}
	wantNewest := func(text, name, content string) parley.Message {
		t.Helper()
		var m parley.Message
		var got strings.Builder
		harness.Eventually(t, func() error {
			r, err := parley.Ask(t.Context(), reader, parley.History{Of: "#ops", Limit: 1})
			if err != nil {
				return err
			}
			m = r.Messages[0]
			got.Reset()
			return reader.Download(t.Context(), "#ops", m.ID, &got)
		})
		if f, _ := m.Attributes.File(); m.Body != text || f.Name != name || got.String() != content {
			t.Errorf("want %q with %s, got %+v with %d bytes", text, name, m, got.Len())
		}
		return m
	}
	const formType = "multipart/form-data; boundary=b"
	part := func(disposition, content string) string {
		return "--b\r\nContent-Disposition: form-data; " + disposition + "\r\n\r\n" + content + "\r\n"
	}
	image := "\x89PNG\r\n\x1a\n" + strings.Repeat("\x00", 100_000)
	imagePart := part(`name="filename"; filename="panel.png"`, image) + "--b--\r\n"

	// The requests of Grafana's notifier for Slack, behind a load balancer that changes the node each time.
	for token, other := range map[string]string{hook: user, user: hook} {
		var answer struct {
			Channel, TS string
			URL         string `json:"upload_url"`
			File        string `json:"file_id"`
		}
		call := func(node int, method, body string) {
			t.Helper()
			_, text := at(node, token).Want(200, `"ok":true`, "/api/"+method, body)
			if err := json.Unmarshal([]byte(text), &answer); err != nil {
				t.Fatal(err)
			}
		}
		call(0, "chat.postMessage", `{"channel":"ops","attachments":[{"title":"[FIRING:1] Slow"}]}`)
		call(0, "files.getUploadURLExternal?filename=panel.png&length=100008", "")
		complete := fmt.Sprintf(`{"files":[{"id":%q}],"channel_id":%q,"thread_ts":%q,"initial_comment":"*Firing*: Slow"}`,
			answer.File, answer.Channel, answer.TS)
		at(2, token).Want(200, "file_not_found", "/api/files.completeUploadExternal", complete)
		at(1, token).Want(200, "", strings.TrimPrefix(answer.URL, at(0, "").URL), imagePart, "Content-Type", formType)
		at(2, other).Want(200, "file_not_found", "/api/files.completeUploadExternal", complete)
		call(2, "files.completeUploadExternal", complete)
		m := wantNewest("*Firing*: Slow", "panel.png", image)
		if m.Attributes.Get(parley.AttrRe) != answer.TS || m.Attributes.Get(parley.AttrFileType) != "image/png" {
			t.Errorf("want an image in reply to %s: %q", answer.TS, m.Attributes)
		}
	}

	// Discord's form, and Apprise's attachment.
	at(0, "").Want(200, "ok", "/hooks/"+hook, part("name=payload_json", `{"content":"Slow"}`)+imagePart, "Content-Type", formType)
	wantNewest("", "panel.png", image)
	at(0, "").Want(200, "ok", "/hooks/"+hook, `{"message":"failed","attachments":[{"filename":"job.log","base64":"ZXhpdCAy"}]}`)
	wantNewest("", "job.log", "exit 2")

	// ntfy's attachment, and an image in a field that could hold text.
	at(0, "").Want(200, "ok", "/hooks/"+hook+"?message=Slow&filename=ntfy.png", image)
	wantNewest("", "ntfy.png", image)
	at(0, "").Want(200, "ok", "/hooks/"+hook, part(`name=attachments; filename=a.png`, image)+"--b--\r\n", "Content-Type", formType)
	wantNewest("", "a.png", image)
}
