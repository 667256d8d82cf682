package markup

import (
	"cmp"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func plainOfBot(text string) string { return Plain(&parley.Message{From: "#ops", Body: text}) }

// The web client's markup.test.js reads the same cases.
func TestPlain(t *testing.T) {
	var cases []struct {
		Text  string
		Plain string // "": the text has no markup that Plain changes
	}
	data, err := os.ReadFile("testdata/plain.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &cases); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		if got, want := plainOfBot(c.Text), cmp.Or(c.Plain, c.Text); got != want {
			t.Errorf("%q of a bot is %q, want %q", c.Text, got, want)
		}
		if got := Plain(&parley.Message{From: "ann", Body: c.Text}); got != c.Text {
			t.Errorf("%q of a person is %q", c.Text, got)
		}
	}
}

func TestDeepEmphasisKeepsItsMarks(t *testing.T) {
	nested := func(pairs int) string { return strings.Repeat("*_", pairs) + "a" + strings.Repeat("_*", pairs) }
	if got, want := plainOfBot(nested(maxDepth)), nested(maxDepth/2); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLink(t *testing.T) {
	for _, c := range []struct{ label, url, want string }{
		{"[FIRING:1] a >\n b", "https://a.example/(1)", "[[FIRING:1] a > b](https://a.example/%281%29)"},
		{"a]", "https://a.example", "a] https://a.example"},
		{"", "https://a.example", "https://a.example"},
	} {
		if got := Link(c.label, c.url); got != c.want {
			t.Errorf("Link(%q, %q) = %q, want %q", c.label, c.url, got, c.want)
		}
	}
}
