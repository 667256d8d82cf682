package transcript

import (
	"strings"
	"testing"
	"time"
)

func TestParsePeriod(t *testing.T) {
	now := time.Date(2026, 12, 25, 1, 30, 0, 0, time.FixedZone("", 2*3600)) // a Friday; in UTC it is Thursday
	for _, c := range []struct{ since, until, want string }{
		{"", "", "01-01 00:00 to 01-01 00:00"},
		{"1:00", "", "12-24 23:00 to 01-01 00:00"},
		{"14:00", "15:30", "12-24 12:00 to 12-24 13:30"},
		{"14:00Z", "2h", "12-24 14:00 to 12-24 21:30"},
		{"1:00", "2:00", "12-24 23:00 to 12-25 00:00"},
		{"Tuesday 23:00", "01:00", "12-22 21:00 to 12-22 23:00"},
		{"monday", "monday", "12-20 22:00 to 12-21 22:00"},
		{"friday", "today", "12-24 22:00 to 12-25 22:00"},
		{"3d", "yesterday", "12-21 23:30 to 12-24 22:00"},
		{"2026-11-01", "2026-11-30", "10-31 22:00 to 11-30 22:00"},
		{"2026-11-01 14:00", "2026-11-02T10:00:00.5-05:00", "11-01 12:00 to 11-02 15:00"},
		{"", "23:45Z", "01-01 00:00 to 12-23 23:45"},
		{"soon", "", `--since: "soon" is not a time such as 14:00`},
		{"-2h", "", `--since: "-2h" is not a time`},
		{"", "25:00", `--until: "25:00" is not a time`},
		{"1h", "2h", "--until: 2026-12-24T23:30:00+02:00 is not after --since"},
	} {
		p, err := ParsePeriod(c.since, c.until, now)
		got := p.Since.UTC().Format("01-02 15:04 to ") + p.Until.UTC().Format("01-02 15:04")
		if err != nil {
			got = err.Error()
		} else if !p.Has(p.Since) || p.Has(p.Since.Add(-1)) || c.until != "" && p.Has(p.Until) {
			t.Errorf("%v has the wrong ends", p)
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("since %q until %q: %s, want %s", c.since, c.until, got, c.want)
		}
	}
}
