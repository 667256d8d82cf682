package cli

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func TestEscape(t *testing.T) {
	for _, c := range []struct{ in, want string }{
		{"hello, world", "hello, world"},
		{"grüße 你好 👩‍👩‍👧 \ufffd", "grüße 你好 👩‍👩‍👧 \ufffd"},
		{"a\nb\tc\r", `a\nb\tc\r`},
		{"\x1b[2J", `\x1b[2J`},
		{"\x7f\u009b31m", `\x7f\u009b31m`},
		{"invoice\u202egnp.exe", `invoice\u202egnp.exe`},
		{"\u2066x\u2069\u200f\u061c", `\u2066x\u2069\u200f\u061c`},
		{"a\u2028b\u200bc\ufeff", `a\u2028b\u200bc\ufeff`},
		{"\U000e0001", `\U000e0001`},
		{"bad \xff\xc3", `bad \xff\xc3`},
		{`C:\dir`, `C:\dir`},
		{"e" + strings.Repeat("\u0301", 11) + "e\u0301", "e" + strings.Repeat("\u0301", 10) + `\u0301` + "e\u0301"},
		{"👋" + strings.Repeat("🏽", 11), "👋" + strings.Repeat("🏽", 10) + `\U0001f3fd`},
		{"ཧྐྵྨླྺྼྻྂ 🏴󠁧󠁢󠁥󠁮󠁧󠁿 ❤️‍🔥", "ཧྐྵྨླྺྼྻྂ 🏴󠁧󠁢󠁥󠁮󠁧󠁿 ❤️‍🔥"},
	} {
		if got := Escape(c.in); got != c.want {
			t.Errorf("visible(%q) = %q, want %q", c.in, got, c.want)
		}
	}
}

func TestPrintJSON(t *testing.T) {
	in := "a\x1b[2J\u009b\u202e\U000e0001\u2028\"\\ü" + strings.Repeat("\u0301", 12)
	var b bytes.Buffer
	if err := PrintJSON(&b, in); err != nil {
		t.Fatal(err)
	}
	unsafe := newUnsafeDetector()
	for _, r := range b.String() {
		if unsafe(r) && r != '\n' {
			t.Errorf("%q contains %q", b.String(), r)
		}
	}
	var out string
	if err := json.Unmarshal(b.Bytes(), &out); err != nil || out != in {
		t.Errorf("got back %q (%v), want %q", out, err, in)
	}
}
