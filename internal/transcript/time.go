package transcript

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// TimeExamples has the forms of a time, for help texts.
const TimeExamples = "14:00, 14:00Z (UTC), monday, yesterday, 2026-12-24, '2026-12-24 14:00', 2h or 3d"

// Period is the time from Since up to just before Until. A zero time is no limit.
type Period struct{ Since, Until time.Time }

// Has reports whether a time is in the period.
func (p Period) Has(t time.Time) bool {
	return !t.Before(p.Since) && (p.Until.IsZero() || t.Before(p.Until))
}

// ParsePeriod parses the values of --since and --until, either of which may be empty. If until is a day,
// the period includes that day. If it is a time of day, it means the first such time after since.
func ParsePeriod(since, until string, now time.Time) (p Period, err error) {
	if since != "" {
		if p.Since, err = ParseTime(since, now); err != nil {
			return p, fmt.Errorf("--since: %w", err)
		}
	}
	if until == "" {
		return p, nil
	}
	if day, ok := parseDay(until, now); ok {
		p.Until = day.AddDate(0, 0, 1)
	} else if last, ok := lastClock(until, p.Since); ok && since != "" {
		p.Until = last.AddDate(0, 0, 1)
	} else if p.Until, err = ParseTime(until, now); err != nil {
		return p, fmt.Errorf("--until: %w", err)
	}
	if !p.Until.After(p.Since) {
		return p, fmt.Errorf("--until: %s is not after --since, %s", p.Until.Format(time.RFC3339), p.Since.Format(time.RFC3339))
	}
	return p, nil
}

// ParseTime parses a time in one of the forms of [TimeExamples], or in RFC 3339. The time zone of now is
// the default, and that of the result. A weekday or a time of day means its most recent occurrence.
func ParseTime(s string, now time.Time) (time.Time, error) {
	for _, parse := range [...]func(string, time.Time) (time.Time, bool){parseAge, parseDay, lastClock, parseDayAndClock} {
		if t, ok := parse(s, now); ok {
			return t.In(now.Location()), nil
		}
	}
	return time.Time{}, fmt.Errorf("%.80q is not a time such as %s", s, TimeExamples)
}

func parseAge(s string, now time.Time) (time.Time, bool) {
	if digits, ok := strings.CutSuffix(s, "d"); ok {
		days, err := strconv.ParseUint(digits, 10, 16)
		return now.AddDate(0, 0, -int(days)), err == nil
	}
	age, err := time.ParseDuration(s)
	return now.Add(-age), err == nil && age >= 0
}

// parseDay parses a date, a weekday, "today" or "yesterday", and returns the start of that day.
func parseDay(s string, now time.Time) (time.Time, bool) {
	word := strings.ToLower(s)
	for ago := range 7 {
		day := time.Date(now.Year(), now.Month(), now.Day()-ago, 0, 0, 0, 0, now.Location())
		if ago == 0 && word == "today" || ago == 1 && word == "yesterday" || word == strings.ToLower(day.Weekday().String()) {
			return day, true
		}
	}
	day, err := time.ParseInLocation(time.DateOnly, s, now.Location())
	return day, err == nil
}

func parseDayAndClock(s string, now time.Time) (time.Time, bool) {
	i := strings.LastIndexAny(s, " T")
	day, ok := parseDay(s[:max(i, 0)], now)
	if !ok {
		return day, false
	}
	return parseClock(s[i+1:], day)
}

// lastClock parses a time of day, and returns its most recent occurrence up to now.
func lastClock(s string, now time.Time) (time.Time, bool) {
	for day := now.AddDate(0, 0, 1); ; day = day.AddDate(0, 0, -1) { // another zone can have tomorrow's date
		if t, ok := parseClock(s, day); !ok || !t.After(now) {
			return t, ok
		}
	}
}

// parseClock parses a time of day, and returns that time on the date of day.
func parseClock(s string, day time.Time) (time.Time, bool) {
	for _, layout := range [...]string{"15:04", "15:04Z07:00", "15:04:05", "15:04:05Z07:00"} {
		if t, err := time.ParseInLocation(time.DateOnly+" "+layout, day.Format(time.DateOnly)+" "+s, day.Location()); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}
