package markup

import (
	"cmp"
	"testing"

	"github.com/parley-chat/parley"
)

func TestPlain(t *testing.T) {
	for text, want := range map[string]string{ // "": as it is
		"*db-1* is _down_, (*_really_*)":                  "db-1 is down, (really)",
		"*Host:* _db_1_":                                  "Host: db_1",
		Link("[FIRING:1] a > b", "https://a.example/(1)"): "[FIRING:1] a > b <https://a.example/%281%29>",
		Link("a]", "https://a.example"):                   "a] https://a.example",

		"rm *.tmp *.log": "", "ls *.go src/*": "", "__init__": "", "2*3*4": "", "a * b * c": "", "snake_case_name": "", "*a\nb*": "",
		"`*a*`": "", "```\n_a_ [a](https://a.example)\n```": "", "https://a.example/_a_": "", "~not~": "",
	} {
		if got := Plain(&parley.Message{From: "#ops", Body: text}); got != cmp.Or(want, text) {
			t.Errorf("%q of a bot is %q, want %q", text, got, cmp.Or(want, text))
		}
		if got := Plain(&parley.Message{From: "ann", Body: text}); got != text {
			t.Errorf("%q of a person is %q", text, got)
		}
	}
}
