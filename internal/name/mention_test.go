package name

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
)

// describeMentions writes mentions as in testdata/mentions.json: spaces separate the mentions, bars
// their keys, and an explicit one begins with @.
func describeMentions(text string) string {
	var all []string
	for m := range Mentions(text) {
		keys := strings.Join(m.Keys, "|")
		if m.Explicit {
			keys = "@" + keys
		}
		all = append(all, keys)
	}
	return strings.Join(all, " ")
}

func TestMentions(t *testing.T) {
	data, err := os.ReadFile("testdata/mentions.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases []struct{ Text, Mentions string }
	if err := json.Unmarshal(data, &cases); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		if got := describeMentions(c.Text); got != c.Mentions {
			t.Errorf("%q mentions %q, want %q", c.Text, got, c.Mentions)
		}
	}
}

func TestMentionsKeepTheTypedName(t *testing.T) {
	var got []string
	for m := range Mentions("Will: ask (@Tomasz), ＠Jörg-2 or @Ann.B.") {
		got = append(got, m.Typed)
	}
	if want := []string{"Tomasz", "Jörg-2", "Ann.B", "Will"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestManyAddresseesDoNotHideAnExplicitMention(t *testing.T) {
	got := describeMentions(strings.Repeat("a: 1\n\n", 999) + "@ann")
	if want := "@ann" + strings.Repeat(" a", maxTries); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// In quadratic time, any of these texts would exceed the time limit of the tests.
func TestHostileTextsTakeLinearTime(t *testing.T) {
	for _, unit := range []string{
		"@", "a@", "/@", "`", "`a`", "```", "[", "[a]", "[a](http://", "<", "<http://a", "<http://a|", "http://a ", "\n", "a:\n\n", " ",
	} {
		for _, start := range []string{"", "[", "a:\n```"} {
			describeMentions(start + strings.Repeat(unit, 2<<20/len(unit)) + " @a")
		}
	}
}

func BenchmarkMentions(b *testing.B) {
	for name, text := range map[string]string{
		"plain":   "the deployment of this morning is done and all is well",
		"comma":   "the deployment of this morning is done, and all is well",
		"mention": "the deployment of this morning is done and all is well @ann",
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				for range Mentions(text) {
				}
			}
		})
	}
}
