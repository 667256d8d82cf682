package post

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// describeAlerts returns the alerts of a group, each with its title and its mentions. heading is the text
// that precedes them in the message. Whoever is mentioned only there is meant by all of them.
func describeAlerts(group gjson.Result, entries []alertEntry, heading string, o Options) []parley.Alert {
	shared := findMentions(o.redact(heading))
	own := make([][]string, len(entries))
	for i, e := range entries {
		own[i] = findMentions(o.redact(row(annotations(e.json.Get("annotations"), nil, "\n"), formatLabels(e.json.Get("labels"), nil))))
		shared = slices.DeleteFunc(shared, func(word string) bool { return slices.Contains(own[i], word) })
	}
	commonLabels := keys(group.Get("commonLabels"))
	alerts := make([]parley.Alert, len(entries))
	for i, e := range entries {
		alerts[i] = e.Alert
		alerts[i].Title = o.title(alertTitle(e.json, commonLabels))
		if len(entries) > 1 { // a single alert names whomever the message does, without a limit
			alerts[i].Mentions = joinMentions(append(own[i], shared...))
		}
	}
	return alerts
}

// placeLabels say where an alert fires. A pod comes first, because its instance is usually just an exporter.
var placeLabels = []string{"pod", "instance", "host", "hostname", "node", "service"}

// alertTitle returns a title such as "DiskFull on db-1", or "". For an alert without a place, it uses a label
// that tells it from the others of its group.
func alertTitle(alert gjson.Result, commonLabels map[string]bool) string {
	labels := alert.Get("labels")
	what := firstText(alert, "labels.alertname", "annotations.summary")
	if place := firstText(labels, placeLabels...); place != "" {
		return cmp.Or(what, "Alert") + " on " + place
	}
	for key, value := range labels.ForEach {
		if key.Str != "" && !commonLabels[key.Str] && key.Str != "alertname" && key.Str != "severity" {
			return row(what, key.Str+"="+text(value))
		}
	}
	return what
}

// maxMentionText is how many bytes of each alert are searched for mentions.
const maxMentionText = 4 << 10

// findMentions returns the different words such as "@ann" in a text with Slack's markup.
func findMentions(slack string) (words []string) {
	text := prefix(slack, maxMentionText)
	if strings.Contains(text, "<@") || strings.Contains(text, "<!") { // converting each of 1,000 texts would be slow
		text = fromSlack(text, false)
	}
	for m := range name.Mentions(text) {
		if word := "@" + m.Keys[0]; m.Explicit && !slices.Contains(words, word) {
			words = append(words, word)
		}
	}
	return words
}

// joinMentions joins the words that fit into parley.Alert. It never cuts one, which could name somebody else.
func joinMentions(words []string) string {
	var b strings.Builder
	for _, word := range words {
		if b.Len()+len(word) <= parley.MaxAlertMentions {
			b.WriteString(word + " ")
		}
	}
	return strings.TrimSpace(b.String())
}
