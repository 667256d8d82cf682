package cluster

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// nasty is text that an attacker could put into a name, a message or an error to manipulate the
// terminal of whoever reads the log.
const nasty = "\x1b]0;owned\x07\x1b[2J\r\u009b31m\u202etxt.exe\u2066\u200b\U000e0001\n\"level=ERROR\u2028"

// TestLogIsHarmless checks that untrusted text can neither put control or bidi characters into the
// log, nor forge a log line.
func TestLogIsHarmless(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var out bytes.Buffer
		log, err := (&settings{logLevel: "debug", logFormat: format}).logger(&cli.App{Stderr: &out})
		if err != nil {
			t.Fatal(err)
		}
		log.Warn("a message "+nasty, "name", nasty, "err", errors.New(nasty), nasty, "key", slog.Group(nasty, "inner", nasty))
		log.With("from", nasty).WithGroup(nasty).Info("with", "bytes", []byte(nasty), "any", map[string]string{nasty: nasty})
		if lines := strings.Count(out.String(), "\n"); lines != 2 {
			t.Errorf("%s: %d lines for two records:\n%q", format, lines, out.String())
		}
		for _, r := range out.String() {
			if cli.IsUnsafe(r) && r != '\n' {
				t.Errorf("%s: %q is in the log: %q", format, r, out.String())
			}
		}
		if format == "json" {
			var record struct{ Name string }
			if err := json.NewDecoder(&out).Decode(&record); err != nil || record.Name != nasty {
				t.Errorf("the record says %q, %v", record.Name, err)
			}
		}
	}
}
