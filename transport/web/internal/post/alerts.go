package post

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley"
)

// alerts writes a group of alerts, and returns the values for parley.AttrAlert and parley.AttrFiring. The
// input has the format of
// https://prometheus.io/docs/alerting/latest/configuration/#webhook_config, which Grafana uses, too.
//
// What all alerts have in common comes first. Then each alert gets a line, the firing ones first.
func (w *writer) alerts(m gjson.Result) (alert, firing string) {
	labels, notes := m.Get("commonLabels"), m.Get("commonAnnotations")
	commonLabels, commonNotes := keys(labels), keys(notes)
	var fire, resolved writer
	var count, newest int64
	for a := range values(m.Get("alerts")) {
		own := row(formatLabels(a.Get("labels"), commonLabels), annotations(a.Get("annotations"), commonNotes, " · "))
		if a.Get("status").String() == "resolved" {
			resolved.line("• " + row(own, "resolved"+formatTime(" ", a.Get("endsAt"))))
			continue
		}
		source := ""
		if url := text(a.Get("generatorURL")); url != "" && count < maxSources {
			source = link("source", url)
		}
		fire.line("• " + row(own, "firing"+formatTime(" since ", a.Get("startsAt")), source))
		count++
		newest = max(newest, a.Get("startsAt").Time().UnixMilli())
	}
	alert, state := parley.AlertResolved, "[RESOLVED]"
	more := max(m.Get("truncatedAlerts").Int(), 0)
	if count > 0 || m.Get("status").String() == "firing" {
		count = max(count+more, 1)
		alert, state = parley.AlertFiring, fmt.Sprintf("[FIRING:%d]", count)
	}
	title := cmp.Or(text(labels.Get("alertname")), text(m.Get("groupLabels.alertname")), text(m.Get("receiver")))
	w.line(bold(link(state+" "+escape(title), text(m.Get("externalURL")))))
	w.line(annotations(notes, nil, "\n"))
	w.line(formatLabels(labels, map[string]bool{"alertname": true}))
	w.line(fire.String() + resolved.String())
	if more > 0 {
		w.line(fmt.Sprintf("• and %d more", more))
	}
	return alert, fmt.Sprint(count, newest)
}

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
