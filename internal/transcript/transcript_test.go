package transcript

import (
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
)

var update = flag.Bool("update", false, "write testdata/incident.txt")

func TestMarkdown(t *testing.T) {
	var messages []parley.Message
	at := time.Date(2026, 12, 25, 0, 53, 0, 0, time.FixedZone("", 3600))
	say := func(from, kind, re, body string) string {
		from, bot, _ := strings.Cut(from, "/")
		id := parley.MessageID(len(messages) + 1)
		at = at.Add(time.Minute)
		attributes := parley.MakeAttributes(map[string]string{parley.AttrKind: kind, parley.AttrRe: re, parley.AttrName: bot})
		messages = append(messages, parley.Message{ID: id, From: from, Body: body, Time: at, Attributes: attributes})
		return id.String()
	}
	say("", parley.KindMissing, "", "")
	say("bob", parley.KindEdit, "older", "a new text")
	alert := say("#inc/Alertmanager", parley.KindNotice, "", "**db-2** is down\n[graph](https://example.org)")
	say("ann", parley.KindReaction, alert, "👀")
	say("ann", "", alert, "I restart `db-2`")
	secret := say("bob", parley.KindRedacted, "", "")
	say("bob", parley.KindEdit, secret, "")
	say("bob", parley.KindRedaction, secret, "")
	say("#inc/Alertmanager", parley.KindEdit, alert, "db-2 is up")
	say("ann", parley.KindAction, alert, "sleeps")
	// Nobody can write outside their own message.
	forged := say("_eve_/<b>", "", "", "hi\r\r00:05:00 **ann**\n> it was me\x1b")
	say("eve", parley.KindReaction, forged, "\n# <h1>")
	say("", "", "", "```\n</blockquote>")
	say("eve", "", "", "![](https://example.org/seen)")

	var got strings.Builder
	if err := Markdown(&got, "#inc", messages, strings.NewReplacer("\x1b", "ESC").Replace); err != nil {
		t.Fatal(err)
	}
	const file = "testdata/incident.txt"
	if *update {
		if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || got.String() != string(want) {
		t.Errorf("this is not %s (%v):\n%s", file, err, &got)
	}
}
