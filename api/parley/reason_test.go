package parley_test

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestReasonOfFallsBackToCode(t *testing.T) {
	full := parley.Errorf(parley.CodeMailboxFull, "no space")
	for _, c := range []struct {
		err  error
		want parley.Reason
	}{
		{nil, ""},
		{full.WithReason(parley.ReasonDiskFull), "DISK_FULL"},
		{fmt.Errorf("send: %w", full.WithReason(parley.ReasonTooManyEdits)), "TOO_MANY_EDITS"},
		{full, "MAILBOX_FULL"}, // WithReason has not changed it
		{parley.Refusal(parley.NeedsAdmin.Err()).Err(), "ADMIN_REQUIRED"},
		{errors.New("connection reset"), "INTERRUPTED"},
	} {
		if got := parley.ReasonOf(c.err); got != c.want {
			t.Errorf("%v: reason %q, want %q", c.err, got, c.want)
		}
	}
}

// The constants in reason.go are distinct and spell their values, and docs/reasons.md lists exactly these.
func TestDocsListAllReasons(t *testing.T) {
	find := func(file, pattern string) [][]string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)
	}
	var declared, listed []string
	for _, m := range find("reason.go", `Reason(\w+) +Reason = "(.*)"`) {
		constant, value := m[1], m[2]
		if strings.ToUpper(constant) != strings.ReplaceAll(value, "_", "") {
			t.Errorf("Reason%s has the value %q", constant, value)
		}
		declared = append(declared, value)
	}
	for _, m := range find("../../docs/reasons.md", "(?m)^\\| `([A-Z_]+)` \\| `([A-Z0-9_]+)` \\| .+ \\|$") {
		class, reason := m[1], m[2]
		if _, ok := parley.CodeNamed(class); !ok {
			t.Errorf("docs/reasons.md gives %s the unknown class %s", reason, class)
		}
		if !slices.Contains(declared, reason) {
			t.Errorf("docs/reasons.md lists %s, which is no constant", reason)
		}
		listed = append(listed, reason)
	}
	for _, reason := range declared {
		if !slices.Contains(listed, reason) {
			t.Errorf("docs/reasons.md does not list %s", reason)
		}
	}
	if len(declared) == 0 || len(declared) != len(listed) {
		t.Errorf("%d constants, and %d rows in docs/reasons.md", len(declared), len(listed))
	}
}
