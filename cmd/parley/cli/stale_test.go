package cli

import (
	"testing"
	"time"
)

func TestAsOfHasTheDateUnlessItIsToday(t *testing.T) {
	now := time.Date(2026, 3, 2, 6, 0, 0, 0, time.FixedZone("", 2*60*60))
	for asOf, want := range map[time.Time]string{
		time.Date(2026, 3, 2, 3, 42, 59, 0, time.UTC): "05:42",
		time.Date(2026, 3, 1, 23, 0, 0, 0, time.UTC):  "01:00",
		time.Date(2026, 3, 1, 21, 0, 0, 0, time.UTC):  "2026-03-01 23:00",
	} {
		if got := formatAsOf(asOf, now); got != want {
			t.Errorf("%v: got %q, want %q", asOf, got, want)
		}
	}
}
