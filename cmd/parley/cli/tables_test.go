package cli

import (
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

func TestStatusEndsWithRoundTripsAndAdvice(t *testing.T) {
	fromN1 := func(toN2, toN3 float64) []parley.RoundTrip {
		return []parley.RoundTrip{{From: "n1", To: "n2", Milliseconds: toN2}, {From: "n1", To: "n3", Milliseconds: toN3}}
	}
	for want, status := range map[string]adminapi.ClusterStatus{
		"":                              {},
		"round trips: at most 0.4 ms\n": {RoundTrips: fromN1(0.31, 0.12)},
		"round trips: n1 to n2 1 ms, n1 to n3 150 ms\nadvice: move\n": {RoundTrips: fromN1(0.9, 150.2), Advice: "move"},
	} {
		var out strings.Builder
		if err := PrintStatus(&out, status); err != nil {
			t.Fatal(err)
		}
		if _, got, _ := strings.Cut(out.String(), "\n"); got != want {
			t.Errorf("below the table: %q, want %q", got, want)
		}
	}
}
