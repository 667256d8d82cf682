package post

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
)

func TestColorsTellTheStateOfAnAlert(t *testing.T) {
	for want, all := range map[string][]string{
		parley.AlertFiring:   {"danger", "#DD0000", "#D63232", "#e01e5a", "#E96D76", "a30200", "#f00", "good danger"},
		parley.AlertResolved: {"good", "#36a64f", "#2eb886", "#18be52", "#008000", "#0f0", "good good"},
		"":                   {"", "warning", "eb6420", "#daa038", "#439FE0", "#345", "#200", "#fdd", "#fff", "#ff00", "good warning"},
	} {
		for _, colors := range all {
			body := `{"text": "x", "attachments": [{}`
			for color := range strings.FieldsSeq(colors) {
				body += `, {"color": "` + color + `"}`
			}
			if p, err := Parse([]byte(body+"]}"), Options{MaxText: 100}); err != nil || p.Alert != want {
				t.Errorf("%s: %q, %v; want %q", colors, p.Alert, err, want)
			}
		}
	}
}

// FuzzParse: whatever Parse returns is valid as a message.
func FuzzParse(f *testing.F) {
	files, _ := filepath.Glob("../../../../test/testdata/hooks/*.post")
	for _, file := range files {
		b, _ := os.ReadFile(file)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		const limit = 300
		p, _ := Parse(body, Options{MaxText: limit, Webhook: true, Paging: Paging{all: true}})
		if a := parley.MakeAttributes(map[string]string{parley.AttrName: p.Name}); len(p.Text) > limit || !utf8.ValidString(p.Text) || !a.Valid() {
			t.Errorf("%#v", p)
		}
		for _, a := range p.Alerts {
			if len(a.Title) > parley.MaxAlertTitle || len(a.Mentions) > parley.MaxAlertMentions || !utf8.ValidString(a.Title+a.Mentions) {
				t.Errorf("%#v", a)
			}
		}
	})
}
