package parley_test

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// The web client's format.test.js reads the same cases.
func TestFormatSize(t *testing.T) {
	var cases []struct {
		Bytes int64
		Text  string
	}
	data, err := os.ReadFile("../../test/testdata/sizes.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &cases); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		if got := parley.FormatSize(c.Bytes); got != c.Text {
			t.Errorf("FormatSize(%d) = %q, want %q", c.Bytes, got, c.Text)
		}
	}
}
