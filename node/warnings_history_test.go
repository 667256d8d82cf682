package node

import (
	"strings"
	"testing"
)

func TestHistoryWarningBeginsAt80Percent(t *testing.T) {
	if text := historyWarning(799, 1000); text != "" {
		t.Errorf("below 80%%: %q", text)
	}
	for used, want := range map[uint64]string{800: "is 80% full", 999: "is full", 1200: "is full"} {
		if text := historyWarning(used, 1000); !strings.Contains(text, want) || !strings.Contains(text, "--max-mail") {
			t.Errorf("%d of 1000 bytes: %q", used, text)
		}
	}
}
