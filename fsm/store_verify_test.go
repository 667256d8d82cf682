package fsm

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

// TestProgress: the log shows how much of the state has been read, up to about the end.
func TestProgress(t *testing.T) {
	file, _ := filled(t)
	var out bytes.Buffer
	p := newProgress(bytes.NewReader(file), int64(len(file)), slog.New(slog.NewTextHandler(&out, nil)), 0)
	if _, err := verifyPages(p, int64(len(file))); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if last := lines[len(lines)-1]; len(lines) < 3 || p.done > p.total || p.done < p.total*3/4 || !strings.Contains(last, "reading the state") {
		t.Errorf("%d of %d bytes, the log says %s", p.done, p.total, out.String())
	}
}
