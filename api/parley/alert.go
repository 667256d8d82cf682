package parley

import (
	"fmt"
	"strconv"
	"strings"
)

// MaxAlerts is the maximum number of alerts in [AttrAlerts].
const MaxAlerts = 1000

// MaxAlertTime is the latest time that an [Alert] can have. It is in the year 2286.
const MaxAlertTime = 1e13 - 1

// maxAlertsSize is the size of [MaxAlerts] encoded alerts at most, in bytes.
const maxAlertsSize = MaxAlerts * len("0123456789abcdef,f,1234567890123,1234567890123 ")

// Alert is one entry of a post in Alertmanager's format. The cluster uses it to find the message that
// the post updates, and to decide whether the post pages. See ADR 110.
type Alert struct {
	Fingerprint uint64 // identifies the alert's labels
	State       AlertState
	// StartsAt and EndsAt are milliseconds since 1970, at most [MaxAlertTime]. 0 means unknown.
	StartsAt, EndsAt int64
}

// AlertState says whether an [Alert] fires, and whether it should page.
type AlertState byte

// The states of an alert. The values are their letters in [AttrAlerts].
const (
	AlertStateFiring   AlertState = 'f'
	AlertStateUrgent   AlertState = 'u' // it fires, and pages unless its urgent message is open or was confirmed
	AlertStateResolved AlertState = 'r'
)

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
	return Alert{fingerprint, state, startsAt, endsAt}, err == nil && validStart && validEnd
}

func parseAlertTime(field string) (milliseconds int64, ok bool) {
	n, err := strconv.ParseUint(field, 10, 64)
	return int64(n), err == nil && n <= MaxAlertTime
}
