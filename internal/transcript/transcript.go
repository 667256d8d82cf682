// Package transcript writes a conversation as a document, and reads the times that say which part of it.
package transcript

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// Markdown writes the messages of one conversation, with times in UTC. The messages are as they were sent,
// the oldest first. Edits and reactions stand below their message, or alone if that is not among the messages.
// The chat page writes the same document; see markdown in its text.js.
//
// visible is called with each line of the document, and returns it as a terminal may get it.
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
		case kind == parley.KindEdit && m.Body == "": // its message was taken back
		case subject != nil && verbs[kind] != "":
			subject.changes = append(subject.changes, m)
		default:
			e := &entry{Message: m}
			d.entries[m.ID.String()], entries = e, append(entries, e)
		}
	}
	return entries
}

// subject returns the entry that a message is about, or nil.
func (d *document) subject(m parley.Message) *entry {
	return d.entries[m.Attributes.Get(parley.AttrRe)]
}

// verbs say what the kinds of messages do that change another one.
var verbs = map[string]string{parley.KindEdit: "edited", parley.KindReaction: "reacted to", parley.KindRedaction: "took back", parley.KindConfirm: "confirmed"}

func (d *document) write(e *entry) {
	if day := e.Time.UTC().Format(time.DateOnly); day != d.day {
		d.day = day
		d.paragraph("## %s, %s (UTC)", e.Time.UTC().Weekday(), day)
	}
	head := fmt.Sprintf("%s **%s**", d.when(e.Message), sender(e.Message))
	switch kind, subject := e.Attributes.Kind(), d.subject(e.Message); {
	case kind == parley.KindMissing:
		head = "Older messages are no longer kept."
	case kind == parley.KindRedacted:
		head += " (taken back)"
	case subject != nil:
		head += fmt.Sprintf(" answered %s (%s)", sender(subject.Message), d.when(subject.Message))
	case e.Attributes.Get(parley.AttrRe) != "":
		head += " " + cmp.Or(verbs[kind], "answered") + " an earlier message"
	}
	if e.Attributes.Urgent() {
		head += " (urgent)"
	}
	d.paragraph("%s", head)
	d.quote("", e.Message)
	for _, m := range e.changes {
		head := fmt.Sprintf("- %s %s", d.when(m), sender(m))
		if kind := m.Attributes.Kind(); kind == parley.KindReaction {
			d.paragraph("%s reacted: %s", head, escape(m.Body))
		} else {
			d.paragraph("%s %s this message", head, verbs[kind])
			d.quote("  ", m)
		}
	}
}

// when returns the time of a message, with its date if the heading has another one.
func (d *document) when(m parley.Message) string {
	return strings.TrimPrefix(m.Time.UTC().Format(time.DateTime), d.day+" ")
}

func sender(m parley.Message) string {
	switch from, program := cmp.Or(m.From, "(anonymous)"), m.Attributes.Get(parley.AttrName); {
	case program == "":
		return escape(from)
	case name.IsRoom(from):
		return escape("(program) " + strings.TrimSpace(program))
	default:
		return escape(from + " (" + program + ")")
	}
}

var (
	lineEnd   = regexp.MustCompile(`\r\n?|\n`)
	backticks = regexp.MustCompile("`+")
	special   = regexp.MustCompile("[\\\\`*_~<&\\[\\]]")
	// active finds HTML, pictures, definitions of links, and links that do not lead to the web.
	active = regexp.MustCompile(`<\S|!\[|\]:|\]\((?:[^h]|h[^t]|ht[^t]|htt[^p])`)
)

// quote writes the body of a message. Each line is inside the quote, so no text can pass for a message of
// somebody else. A text that could change the rest of the document, or load something, becomes a block of code.
func (d *document) quote(indent string, m parley.Message) {
	body, lineBreak := m.Attributes.NameFile(m.Body), "  "
	if m.Attributes.Kind() == parley.KindAction {
		body = "/me " + body
	}
	if body == "" || m.Attributes.Kind() == parley.KindConfirm {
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

// escape returns a text as one line in which nothing has a meaning for Markdown.
func escape(s string) string {
	return special.ReplaceAllString(lineEnd.ReplaceAllString(s, " "), `\$0`)
}

func (d *document) paragraph(format string, args ...any) {
	d.line("")
	d.line(fmt.Sprintf(format, args...))
}

func (d *document) line(s string) { fmt.Fprintln(d.out, d.visible(s)) }
