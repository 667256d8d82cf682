package parley

import (
	"fmt"
	"strconv"
	"strings"
)

// maxAlertsSize is the size of [MaxAlerts] encoded alerts at most, in bytes.
const maxAlertsSize = MaxAlerts * len("0123456789abcdef,f,1234567890123,1234567890123 ")

// FormatAlerts returns the value of [AttrAlerts]. Spaces separate the alerts, and commas their fields,
// as in "5ef77f1f8a3ecfa4,u,1798156800000,0".
func FormatAlerts(alerts []Alert) string {
	entries := make([]string, len(alerts))
	for i, a := range alerts {
		entries[i] = fmt.Sprintf("%x,%c,%d,%d", a.Fingerprint, a.State, a.StartsAt, a.EndsAt)
	}
	return strings.Join(entries, " ")
}

// ParseAlerts is the inverse of [FormatAlerts]. ok is false if the value is malformed, or has more
// than [MaxAlerts] alerts.
func ParseAlerts(value string) (alerts []Alert, ok bool) {
	if value == "" {
		return nil, true
	}
	for entry := range strings.SplitSeq(value, " ") {
		a, ok := parseAlert(entry)
		if !ok || len(alerts) == MaxAlerts {
			return nil, false
		}
		alerts = append(alerts, a)
	}
	return alerts, true
}

func parseAlert(entry string) (a Alert, ok bool) {
	fields := strings.Split(entry, ",")
	if len(fields) != 4 || len(fields[1]) != 1 {
		return Alert{}, false
	}
	state := AlertState(fields[1][0])
	if state != AlertStateFiring && state != AlertStateUrgent && state != AlertStateResolved {
		return Alert{}, false
	}
	fingerprint, err := strconv.ParseUint(fields[0], 16, 64)
	startsAt, validStart := parseAlertTime(fields[2])
	endsAt, validEnd := parseAlertTime(fields[3])
	return Alert{Fingerprint: fingerprint, State: state, StartsAt: startsAt, EndsAt: endsAt}, err == nil && validStart && validEnd
}

func parseAlertTime(field string) (milliseconds int64, ok bool) {
	n, err := strconv.ParseUint(field, 10, 64)
	return int64(n), err == nil && n <= MaxAlertTime
}
