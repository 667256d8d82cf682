package fsm

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

// TestProgress checks that verification logs its progress, and that the figure ends near 100 %.
func TestProgress(t *testing.T) {
	file, _ := sampleCheckpoint(t)
	var out bytes.Buffer
	p := newProgress(bytes.NewReader(file), int64(len(file)), slog.New(slog.NewTextHandler(&out, nil)), 0)
	if _, err := verifyPages(p, int64(len(file))); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	last := lines[len(lines)-1]
	if len(lines) < 3 || p.done > p.total || p.done < p.total*3/4 || !strings.Contains(last, "reading the state") {
		t.Errorf("%d of %d bytes, the log says %s", p.done, p.total, out.String())
	}
}
