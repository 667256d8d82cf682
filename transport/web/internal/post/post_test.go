package post

import (
	"os"
	"path/filepath"
	"testing"
	"unicode/utf8"

	"github.com/parley-chat/parley"
)

// FuzzParse: whatever Parse returns is valid as a message.
func FuzzParse(f *testing.F) {
	files, _ := filepath.Glob("../../../../test/testdata/hooks/*.post")
	for _, file := range files {
		b, _ := os.ReadFile(file)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		const limit = 300
		p, _ := Parse(body, "", limit)
		if a := parley.MakeAttributes(map[string]string{parley.AttrName: p.Name, parley.AttrFiring: p.Firing}); len(p.Text) > limit || !utf8.ValidString(p.Text) || !a.Valid() {
			t.Errorf("%#v", p)
		}
	})
}
