package senders

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/slack-go/slack"

	"github.com/parley-chat/parley/api/parley"
)

// TestDocumentedURLs runs each program with the URL that docs/integrations.md gives for it.
func TestDocumentedURLs(t *testing.T) {
	r := newRoom(t)
	dir := t.TempDir()
	run := func(command ...string) error {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Env = append(os.Environ(), "HOME="+dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", command[0], err, out)
		}
		return nil
	}
	const title = "Backup"
	text := "db0 has failed"
	seen := 0
	// shown checks that there are n new messages, the first with the title and the text, and returns the last.
	shown := func(sender string, n int) parley.Message {
		t.Helper()
		fresh := r.history(false)[seen:]
		seen += len(fresh)
		if len(fresh) != n || !strings.HasPrefix(fresh[0].Body, "*"+title+"*\n"+text) {
			t.Fatalf("%s: want %d messages, got %+v", sender, n, fresh)
		}
		text = fmt.Sprintf("db%d has failed", seen) // the same text would be the same alert
		return fresh[n-1]
	}
	const logText = "exit status 2"
	log := writeFile(t, "job.log", logText)

	check(t, run("apprise", "--title", title, "--body", text, "--attach", log, r.documentedURL("Apprise")))
	r.wantFile(shown("Apprise", 2), "job.log", logText)

	// The clients of ntfy and Gotify read the answer, too.
	path := r.Nodes()[0].Client + "/hooks/" + r.token
	for _, url := range []string{
		r.documentedURL("shoutrrr"), "ntfy://" + path + "/topic?scheme=http", "gotify://" + path + "/Aaaaaaaaaaaaaaa?disabletls=yes",
	} {
		check(t, run(built(t, "shoutrrr"), "send", "--title", title, "--message", text, "--url", url))
		shown(url, 1)
	}

	config := writeFile(t, "borgmatic.yaml", fmt.Sprintf(`
location: {source_directories: [%[1]q], repositories: ["%[1]s/missing"]}
hooks:
  ntfy: {server: %q, topic: backups, fail: {title: %s, message: %s}}
`, dir, r.documentedURL("borgmatic"), title, text))
	if run("borgmatic", "--config", config, "create") == nil {
		t.Error("borgmatic has made a backup without a repository")
	}
	if m := shown("borgmatic", 1); !m.Attributes.Urgent() {
		t.Errorf("borgmatic has not paged: %+v", m)
	}

	zed := func(url string) error {
		const script = `. "$0"; ZED_SLACK_WEBHOOK_URL=$1; zed_notify_slack_webhook "$2" "$3"`
		return run("sh", "-c", script, built(t, "zed-functions.sh"), url, title, writeFile(t, "note", text))
	}
	check(t, zed(r.documentedURL("ZFS")))
	shown("ZFS", 1)
	if zed(r.documentedURL("ZFS")+"typo") == nil {
		t.Error("ZFS takes a refusal for success")
	}
}

// TestSlackGoUploads uses the three requests with which Grafana uploads an image, at the URL for Grafana.
func TestSlackGoUploads(t *testing.T) {
	r := newRoom(t)
	api := slack.New(r.token, slack.OptionAPIURL(strings.TrimSuffix(r.documentedURL("Grafana"), "chat.postMessage")))
	channel, ts, err := api.PostMessage("ops", slack.MsgOptionText("p99 is high", false))
	check(t, err)
	const image = "\x89PNG\r\n\x1a\n"
	_, err = api.UploadFile(slack.UploadFileParameters{
		Channel: channel, ThreadTimestamp: ts, InitialComment: "Firing", Title: "Panel",
		Filename: "panel.png", FileSize: len(image), Reader: strings.NewReader(image),
	})
	check(t, err)
	all := r.history(false)
	if len(all) != 2 || all[1].Body != "Firing\nPanel" || all[1].Attributes.Get(parley.AttrRe) != ts {
		t.Fatalf("the room has %+v", all)
	}
	r.wantFile(all[1], "panel.png", image)
}

// documentedURL returns the URL that docs/integrations.md gives for a sender, with the room's address and token.
func (r *room) documentedURL(sender string) string {
	page, err := os.ReadFile("../../docs/integrations.md")
	check(r.t, err)
	row := regexp.MustCompile(`(?m)^\| ` + sender + "[^|]* \\| `(\\S+://\\S+)` ").FindSubmatch(page)
	if row == nil {
		r.t.Fatalf("docs/integrations.md has no URL for %s", sender)
	}
	return strings.NewReplacer("parley:3000", r.balance(), "TOKEN", r.token).Replace(string(row[1]))
}

func (r *room) wantFile(m parley.Message, name, content string) {
	r.t.Helper()
	var got strings.Builder
	check(r.t, r.client.Download(r.t.Context(), "#ops", m.ID, &got))
	if f, _ := m.Attributes.File(); f.Name != name || got.String() != content {
		r.t.Errorf("want the file %s, got %v with %q", name, f, &got)
	}
}
