package post

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
)

// isGroup reports whether a post has the format of
// https://prometheus.io/docs/alerting/latest/configuration/#webhook_config. Grafana uses it too, and other
// senders imitate it without a groupKey.
func isGroup(m gjson.Result) bool {
	alerts := m.Get("alerts")
	first := alerts.Get("0")
	hasStatus := isResolved(first) || first.Get("status").Str == "firing"
	hasKey := first.Get("fingerprint").Exists() || first.Get("labels").IsObject()
	return alerts.IsArray() && (hasStatus && hasKey || m.Get("groupKey").Exists())
}

// readGroup writes a group of alerts, and sets them.
//
// What all alerts have in common comes first. Then each alert gets a line, the firing ones first.
func (p *Post) readGroup(w *writer, m gjson.Result, o Options) {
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
	title := firstText(m, "commonLabels.alertname", "groupLabels.alertname", "receiver", "alerts.0.labels.alertname")
	w.line(bold(link(state+" "+escape(title), text(m.Get("externalURL")))))
	w.ownTexts(m)
	w.line(annotations(notes, nil, "\n"))
	w.line(formatLabels(labels, map[string]bool{"alertname": true}))
	heading := w.String()
	w.line(fire.String() + resolved.String())
	if more > 0 {
		w.line(fmt.Sprintf("• and %d more that the sender has left out, and that may be firing", more))
	}

	p.Alert = alert
	p.Alerts = describeAlerts(m, listAlerts(m, o.Paging), heading, o)
	p.Group = groupOf(m, p.Alerts)
}

// groupOf returns the value for parley.Post.Group. Without a groupKey, only posts with the same alerts are
// one group, so that a post about some of them does not replace the text about the others.
func groupOf(m gjson.Result, alerts []parley.Alert) (group uint64) {
	if key := m.Get("groupKey"); key.Exists() {
		return parley.Fingerprint(m.Get("receiver").String() + "\x00" + key.String())
	}
	for _, a := range alerts {
		group += a.Fingerprint
	}
	return group
}

func isResolved(alert gjson.Result) bool { return alert.Get("status").String() == "resolved" }

// alertEntry is an alert of a group, with the JSON that it was read from.
type alertEntry struct {
	parley.Alert
	json gjson.Result
}

// listAlerts returns the alerts of a post as the cluster tracks them. Of more than parley.MaxAlerts, it
// keeps those that can page, and then the newest. That choice does not depend on their status, so the
// post that resolves a group lists the same ones.
func listAlerts(m gjson.Result, paging Paging) []alertEntry {
	// A truncated post resolves nothing, because the alerts that it lacks may still fire.
	complete := m.Get("truncatedAlerts").Int() <= 0
	var canPage, others []alertEntry
	for entry := range values(m.Get("alerts")) {
		a := parley.Alert{Fingerprint: fingerprint(entry), StartsAt: alertTime(entry.Get("startsAt"))}
		pages := paging.pagesForSeverity(text(entry.Get("labels.severity")))
		switch resolved := isResolved(entry); {
		case resolved && complete:
			a.State, a.EndsAt = parley.AlertStateResolved, alertTime(entry.Get("endsAt"))
		case resolved:
			a.State = parley.AlertStateUnknown
		default:
			a.State = firingState(pages)
		}
		if pages {
			canPage = appendNewest(canPage, alertEntry{a, entry})
		} else {
			others = appendNewest(others, alertEntry{a, entry})
		}
	}
	all := append(keepNewest(canPage), keepNewest(others)...)
	return all[:min(len(all), parley.MaxAlerts)]
}

// appendNewest appends an alert to a list of which only the newest are needed. It bounds the list,
// because a post can have millions of empty entries.
func appendNewest(alerts []alertEntry, a alertEntry) []alertEntry {
	if len(alerts) == 2*parley.MaxAlerts {
		alerts = keepNewest(alerts)
	}
	return append(alerts, a)
}

// keepNewest sorts alerts by their start, newest first, and returns at most parley.MaxAlerts of them.
// If one outage is listed twice, the entry that pages comes first, because that is the one which counts.
func keepNewest(alerts []alertEntry) []alertEntry {
	slices.SortFunc(alerts, func(a, b alertEntry) int {
		return cmp.Or(cmp.Compare(b.StartsAt, a.StartsAt), cmp.Compare(a.Fingerprint, b.Fingerprint), cmp.Compare(b.State, a.State))
	})
	return alerts[:min(len(alerts), parley.MaxAlerts)]
}

// fingerprint returns a hash of an alert's fingerprint, which can be any text. If the sender gives
// none, the labels identify the alert in any order, as they do in Alertmanager.
func fingerprint(alert gjson.Result) uint64 {
	if key := text(alert.Get("fingerprint")); key != "" {
		return parley.Fingerprint(key)
	}
	var sum uint64
	for name, value := range alert.Get("labels").ForEach {
		sum += parley.Fingerprint(name.Str + "\x00" + value.String())
	}
	return max(sum, 1)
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
