package transcript_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/transcript"
)

var update = flag.Bool("update", false, "write testdata/*.txt")

// TestMarkdown compares the document for each testdata/*.json with the .txt file beside it. The web
// client's export.test.js reads the same files. In forgery.json, nobody may write outside their own message.
func TestMarkdown(t *testing.T) {
	files, err := filepath.Glob("testdata/*.json")
	if err != nil || len(files) == 0 {
		t.Fatalf("no files testdata/*.json (%v)", err)
	}
	for _, file := range files {
		title, messages := readConversation(t, file)
		var got bytes.Buffer
		if err := transcript.Markdown(&got, title, messages, cli.EscapeKeepTabs); err != nil {
			t.Fatal(err)
		}
		golden := strings.TrimSuffix(file, ".json") + ".txt"
		if *update {
			if err := os.WriteFile(golden, got.Bytes(), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(golden)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got.Bytes(), want) {
			t.Errorf("%s", diff.Diff(golden, want, "got", got.Bytes()))
		}
	}
}

// readConversation reads a file whose messages are in the JSON of the HTTP API.
func readConversation(t *testing.T, file string) (title string, messages []parley.Message) {
	t.Helper()
	var conversation struct {
		Title    string
		Messages []struct {
			ID               parley.MessageID
			From, Kind, Body string
			Time             time.Time
			Attributes       map[string]string
		}
	}
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &conversation); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	notUTC := time.FixedZone("", 3600)
	for _, m := range conversation.Messages {
		attributes := parley.MakeAttributes(m.Attributes).With(map[string]string{parley.AttrKind: m.Kind})
		messages = append(messages, parley.Message{ID: m.ID, From: m.From, Body: m.Body, Time: m.Time.In(notUTC), Attributes: attributes})
	}
	return conversation.Title, messages
}
