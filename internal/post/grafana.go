package post

import (
	"regexp"
	"strings"

	"github.com/tidwall/gjson"
)

// Grafana sends a title and a message with each group of alerts. By default they only repeat the alerts,
// but users often build their own on the defaults: https://grafana.com/docs/grafana/latest/alerting/.
var (
	defaultTitleStart   = regexp.MustCompile(`^\[(FIRING:\d+(, RESOLVED:\d+)?|RESOLVED)\]`)
	defaultMessageStart = regexp.MustCompile(`^\s*\*\*(Firing|Resolved)\*\*\s+(Value|Labels):`)
	// defaultLine matches the headings of the default message, and its values.
	defaultLine = regexp.MustCompile(`^(\*\*(Firing|Resolved)\*\*|Labels:|Annotations:|Value: (\[no value\]|\S+=\S+(, \S+=\S+)*))$`)
)

// alertLines has the labels of the lines in the default message that show a field of an alert.
var alertLines = map[string]string{
	"valueString": "Value", "generatorURL": "Source", "silenceURL": "Silence", "dashboardURL": "Dashboard", "panelURL": "Panel",
}

// These bound the memory for recognizing a default. Beyond them, a text counts as the user's own.
const (
	maxTitleLabels  = 4096   // bytes
	maxDefaultLines = 50_000 // a post of 8 MiB has fewer different ones
)

// ownTexts writes the title and the message that come with a group of alerts, without what only repeats it.
func (w *writer) ownTexts(group gjson.Result) {
	shown := make(map[string]bool)
	w.texts(group, titleFields, shown, ownTitle(group))
	w.texts(group, textFields, shown, ownMessage(group))
}

// ownTitle returns a function that returns a title, or "" if that has only the state and the labels of the group.
func ownTitle(group gjson.Result) func(string) string {
	withoutParentheses := strings.NewReplacer("(", " ", ")", " ").Replace
	labels := join(group.Get("groupLabels.@values"), " ", text) + " " + join(group.Get("commonLabels.@values"), " ", text)
	known := set(withoutParentheses(prefix(labels, maxTitleLabels)))
	return func(title string) string {
		state := defaultTitleStart.FindString(title)
		if state == "" {
			return title
		}
		for word := range strings.FieldsSeq(withoutParentheses(title[len(state):])) {
			if !known[word] {
				return title
			}
		}
		return ""
	}
}

// ownMessage returns a function that removes the lines of the default from a message that begins like it.
func ownMessage(group gjson.Result) func(string) string {
	var known map[string]bool
	return func(message string) string {
		if !defaultMessageStart.MatchString(message) {
			return message
		}
		if known == nil {
			known = defaultLines(group)
		}
		var own writer
		for line := range strings.Lines(message) {
			if s := strings.TrimSpace(line); !known[s] && !defaultLine.MatchString(s) {
				own.line(line)
			}
		}
		return own.String()
	}
}

// defaultLines returns the lines that the default message has for the alerts of a group, without the
// spaces around them.
func defaultLines(group gjson.Result) map[string]bool {
	all := make(map[string]bool)
	add := func(lines string) {
		for line := range strings.Lines(lines) {
			if len(all) < maxDefaultLines {
				all[strings.TrimSpace(line)] = true
			}
		}
	}
	for alert := range values(group.Get("alerts")) {
		for key, value := range alert.ForEach {
			if label := alertLines[key.Str]; label != "" {
				add(label + ": " + value.Str)
			} else if key.Str == "labels" || key.Str == "annotations" {
				for name, value := range value.ForEach {
					add("- " + name.Str + " = " + value.Str)
				}
			}
		}
	}
	return all
}
