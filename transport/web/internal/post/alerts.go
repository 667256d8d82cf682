package post

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
)

// alerts writes a group of alerts, and returns the value for parley.AttrAlert. The input has the format of
// https://prometheus.io/docs/alerting/latest/configuration/#webhook_config, which Grafana uses, too.
//
// What all alerts have in common comes first. Then each alert gets a line, the firing ones first.
func (w *writer) alerts(m gjson.Result) (alert string) {
	labels, notes := m.Get("commonLabels"), m.Get("commonAnnotations")
	commonLabels, commonNotes := keys(labels), keys(notes)
	var fire, resolved writer
	var count int64
	for a := range values(m.Get("alerts")) {
		own := row(formatLabels(a.Get("labels"), commonLabels), annotations(a.Get("annotations"), commonNotes, " · "))
		if isResolved(a) {
			resolved.line("• " + row(own, "resolved"+formatTime(" ", a.Get("endsAt"))))
			continue
		}
		source := ""
		if url := text(a.Get("generatorURL")); url != "" && count < maxSources {
			source = link("source", url)
		}
		fire.line("• " + row(own, "firing"+formatTime(" since ", a.Get("startsAt")), source, image("", text(a.Get("imageURL")))))
		count++
	}
	alert, state := parley.AlertResolved, "[RESOLVED]"
	more := max(m.Get("truncatedAlerts").Int(), 0)
	switch {
	case count > 0 || m.Get("status").String() == "firing":
		alert, state = parley.AlertFiring, fmt.Sprintf("[FIRING:%d]", max(count+more, 1))
	case more > 0: // Alertmanager takes the status from the alerts that it has not cut
		alert, state = "", fmt.Sprintf("[UNKNOWN:%d]", more)
	}
	title := cmp.Or(text(labels.Get("alertname")), text(m.Get("groupLabels.alertname")), text(m.Get("receiver")))
	w.line(bold(link(state+" "+escape(title), text(m.Get("externalURL")))))
	w.ownTexts(m)
	w.line(annotations(notes, nil, "\n"))
	w.line(formatLabels(labels, map[string]bool{"alertname": true}))
	w.line(fire.String() + resolved.String())
	if more > 0 {
		w.line(fmt.Sprintf("• and %d more that the sender has left out, and that may be firing", more))
	}
	return alert
}

func isResolved(alert gjson.Result) bool { return alert.Get("status").String() == "resolved" }

// listAlerts returns the alerts of a post as the cluster tracks them. Of more than parley.MaxAlerts, it
// keeps those that can page, and then the newest. That choice does not depend on their status, so the
// post that resolves a group lists the same ones.
func listAlerts(m gjson.Result, paging Paging) []parley.Alert {
	// A truncated post resolves nothing, because the alerts that it lacks may still fire.
	complete := m.Get("truncatedAlerts").Int() <= 0
	var canPage, others []parley.Alert
	for entry := range values(m.Get("alerts")) {
		a := parley.Alert{Fingerprint: fingerprint(entry), State: parley.AlertStateFiring, StartsAt: alertTime(entry.Get("startsAt"))}
		pages := paging.pagesForSeverity(text(entry.Get("labels.severity")))
		switch resolved := isResolved(entry); {
		case resolved && complete:
			a.State, a.EndsAt = parley.AlertStateResolved, alertTime(entry.Get("endsAt"))
		case !resolved && pages:
			a.State = parley.AlertStateUrgent
		}
		if pages {
			canPage = appendNewest(canPage, a)
		} else {
			others = appendNewest(others, a)
		}
	}
	all := append(keepNewest(canPage), keepNewest(others)...)
	return all[:min(len(all), parley.MaxAlerts)]
}

// appendNewest appends an alert to a list of which only the newest are needed. It bounds the list,
// because a post can have millions of empty entries.
func appendNewest(alerts []parley.Alert, a parley.Alert) []parley.Alert {
	if len(alerts) == 2*parley.MaxAlerts {
		alerts = keepNewest(alerts)
	}
	return append(alerts, a)
}

// keepNewest sorts alerts by their start, newest first, and returns at most parley.MaxAlerts of them.
func keepNewest(alerts []parley.Alert) []parley.Alert {
	slices.SortFunc(alerts, func(a, b parley.Alert) int {
		return cmp.Or(cmp.Compare(b.StartsAt, a.StartsAt), cmp.Compare(a.Fingerprint, b.Fingerprint))
	})
	return alerts[:min(len(alerts), parley.MaxAlerts)]
}

// fingerprint returns a hash of an alert's fingerprint, which can be any text. If the sender gives
// none, the labels identify the alert, as they do in Alertmanager.
func fingerprint(alert gjson.Result) uint64 {
	sum := sha256.Sum256([]byte(cmp.Or(text(alert.Get("fingerprint")), alert.Get("labels").Raw)))
	return binary.BigEndian.Uint64(sum[:])
}

// alertTime converts a time for parley.Alert. Alertmanager writes the year 1 for "none", which gives 0.
func alertTime(v gjson.Result) int64 { return min(max(v.Time().UnixMilli(), 0), parley.MaxAlertTime) }

// maxSources is how many alerts get a link to their query. These links are long, and in a large group
// they would use up the space for the host names.
const maxSources = 3

// keys returns the set of a JSON object's keys, at most maxFields of them.
func keys(object gjson.Result) map[string]bool {
	all := make(map[string]bool)
	object.ForEach(func(key, _ gjson.Result) bool {
		all[key.Str] = true
		return len(all) < maxFields
	})
	return all
}

// formatLabels formats labels as key=value, except for the keys in shown.
func formatLabels(labels gjson.Result, shown map[string]bool) string {
	var b strings.Builder
	for key, value := range labels.ForEach {
		if key.Str != "" && !shown[key.Str] {
			b.WriteString(escape(key.Str+"="+text(value)) + " ")
		}
	}
	return strings.TrimSpace(b.String())
}

// annotations formats the summary and then all other annotations, except for the keys in shown.
func annotations(notes gjson.Result, shown map[string]bool, between string) string {
	var summary string
	var b strings.Builder
	for key, value := range notes.ForEach {
		switch s := strings.TrimSpace(text(value)); {
		case s == "" || shown[key.Str]:
		case key.Str == "summary":
			summary = s
		case key.Str == "description", key.Str == "message":
			b.WriteString(between + s)
		case strings.HasPrefix(s, "http") && !strings.Contains(s, " "):
			b.WriteString(between + link(strings.TrimSuffix(key.Str, "_url"), s))
		default:
			b.WriteString(between + key.Str + ": " + s)
		}
	}
	return strings.TrimPrefix(summary+b.String(), between)
}

// row joins the parts that are not empty.
func row(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " · ")
}

// formatTime returns words followed by the time in v, or "" if v is not a time after 1970.
func formatTime(words string, v gjson.Result) string {
	if v.Time().Unix() <= 0 {
		return ""
	}
	return words + v.Time().UTC().Format(timeLayout)
}
