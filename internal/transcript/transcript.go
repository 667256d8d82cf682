// Package transcript exports a conversation as Markdown, and parses the time ranges and search queries
// that people type.
package transcript

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/alarm"
	"github.com/parley-chat/parley/internal/name"
)

// Markdown writes the messages of one conversation, with times in UTC. messages must be oldest first and
// as they were sent (see parley.History.AsSent). Edits and reactions appear below their message, or on
// their own if that is not included. The web client exports the same document.
//
// visible is applied to each line, so that the caller can escape it for a terminal.
func Markdown(w io.Writer, title string, messages []parley.Message, visible func(string) string) error {
	d := document{out: bufio.NewWriter(w), visible: visible, entries: make(map[string]*entry)}
	d.line("# " + escape(title))
	entries := d.collect(messages)
	if len(entries) == 0 {
		d.paragraph("No messages.")
	}
	for _, e := range entries {
		d.write(e)
	}
	return d.out.Flush()
}

type document struct {
	out     *bufio.Writer
	visible func(string) string
	entries map[string]*entry // by ID
	day     string            // of the last heading
}

// entry is a message, with the later ones that change it.
type entry struct {
	parley.Message
	changes []parley.Message
}

func (d *document) collect(messages []parley.Message) (entries []*entry) {
	for _, m := range messages {
		switch kind, subject := m.Attributes.Kind(), d.subject(m); {
		case kind == parley.KindEdit && m.Body == "": // its message was deleted
		case subject != nil && verbs[kind] != "" && alarm.DescribeConfirmedAlerts(&m) == "":
			subject.changes = append(subject.changes, m)
		default:
			e := &entry{Message: m}
			d.entries[m.ID.String()] = e
			entries = append(entries, e)
		}
	}
	return entries
}

// subject returns the entry that a message is about, or nil.
func (d *document) subject(m parley.Message) *entry {
	return d.entries[m.Attributes.Get(parley.AttrRe)]
}

// verbs describe, by kind, the messages that apply to an earlier message.
var verbs = map[string]string{
	parley.KindEdit:      "edited",
	parley.KindReaction:  "reacted to",
	parley.KindRedaction: "deleted",
	parley.KindConfirm:   "confirmed",
	parley.KindCancel:    "canceled",
}

func verbOf(m *parley.Message) string {
	if alarm.IsResolvedByEdit(m) {
		return "resolved"
	}
	return verbs[m.Attributes.Kind()]
}

func (d *document) write(e *entry) {
	if day := e.Time.UTC().Format(time.DateOnly); day != d.day {
		d.day = day
		d.paragraph("## %s, %s (UTC)", e.Time.UTC().Weekday(), day)
	}
	head := fmt.Sprintf("%s **%s**", d.when(e.Message), sender(e.Message))
	switch kind, subject := e.Attributes.Kind(), d.subject(e.Message); {
	case kind == parley.KindMissing:
		head = "Older messages are no longer kept."
	case kind == parley.KindRedacted && e.Attributes.Get(parley.AttrDeletedBy) != "":
		head += " (deleted by " + escape(e.Attributes.Get(parley.AttrDeletedBy)) + ")"
	case kind == parley.KindRedacted:
		head += " (deleted)"
	case alarm.DescribeConfirmedAlerts(&e.Message) != "":
		head += " " + escape(alarm.DescribeConfirmedAlerts(&e.Message))
	case subject != nil:
		head += fmt.Sprintf(" replied to %s (%s)", sender(subject.Message), d.when(subject.Message))
	case e.Attributes.Get(parley.AttrRe) != "":
		head += " " + cmp.Or(verbOf(&e.Message), "replied to") + " an earlier message"
	}
	if e.Attributes.Urgent() {
		head += " (urgent)"
	}
	d.paragraph("%s", head)
	d.quote("", e.Message)
	for _, m := range e.changes {
		head := fmt.Sprintf("- %s %s", d.when(m), sender(m))
		if m.Attributes.Kind() == parley.KindReaction {
			d.paragraph("%s reacted: %s", head, escape(m.Body))
		} else {
			d.paragraph("%s %s this message", head, verbOf(&m))
			d.quote("  ", m)
		}
	}
}

// when formats the time of a message. It includes the date if that differs from the current heading.
func (d *document) when(m parley.Message) string {
	return strings.TrimPrefix(m.Time.UTC().Format(time.DateTime), d.day+" ")
}

func sender(m parley.Message) string {
	switch from, bot := cmp.Or(m.From, "(anonymous)"), m.Attributes.Get(parley.AttrName); {
	case bot == "":
		return escape(from)
	case name.IsRoom(from):
		return escape("(bot) " + strings.TrimSpace(bot))
	default:
		return escape(from + " (" + bot + ")")
	}
}

var (
	lineEnd   = regexp.MustCompile(`\r\n?|\n`)
	backticks = regexp.MustCompile("`+")
	special   = regexp.MustCompile("[\\\\`*_~<&\\[\\]]")
	// active matches HTML, images, link definitions, and links whose target is not HTTP.
	active = regexp.MustCompile(`<\S|!\[|\]:|\]\((?:[^h]|h[^t]|ht[^t]|htt[^p])`)
)

// quote writes the body of a message as a block quote, so that no text can pose as somebody else's message.
// A body that could affect the rest of the document, or load something, is put in a code block.
func (d *document) quote(indent string, m parley.Message) {
	body, lineBreak := m.Attributes.NameFile(m.Body), "  "
	if m.Attributes.Kind() == parley.KindAction {
		body = "/me " + body
	}
	if kind := m.Attributes.Kind(); body == "" || kind == parley.KindConfirm || kind == parley.KindCancel {
		return
	}
	if active.MatchString(body) {
		fence := "```"
		for _, run := range backticks.FindAllString(body, -1) {
			fence = max(fence, run+"`")
		}
		body, lineBreak = fence+"\n"+body+"\n"+fence, ""
	}
	lines := lineEnd.Split(body, -1)
	for i, line := range lines {
		if i < len(lines)-1 {
			line += lineBreak
		}
		d.line(indent + "> " + line)
	}
}

// escape joins s into one line, and escapes the characters that are special in Markdown.
func escape(s string) string {
	return special.ReplaceAllString(lineEnd.ReplaceAllString(s, " "), `\$0`)
}

func (d *document) paragraph(format string, args ...any) {
	d.line("")
	d.line(fmt.Sprintf(format, args...))
}

func (d *document) line(s string) { fmt.Fprintln(d.out, d.visible(s)) }
