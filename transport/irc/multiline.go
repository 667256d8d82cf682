package irc

import (
	"iter"
	"strconv"
	"strings"

	"github.com/ergochat/irc-go/ircmsg"
)

// A message with several lines is a batch of type draft/multiline.

const (
	multilineBytes = 4096
	multilineLines = 100
	tagConcat      = "draft/multiline-concat"

	// attrCuts is the message attribute with the byte offsets at which the sender split long lines,
	// so that recipients get the same parts.
	attrCuts = "cuts"
	maxCuts  = 100 // maximum length of that attribute, in bytes
)

// multiline collects a message that a client is sending as a batch.
type multiline struct {
	batch  string // ID of the open batch, or ""
	target string
	label  string
	first  ircmsg.Message // supplies the command and the tags of the whole message
	lines  int
	text   strings.Builder
	cuts   []string
	failed []string // FAIL code and parameters to reply with when the batch ends; nil if it is valid
}

// add reports whether m belongs to the open batch, and if so consumes it.
func (b *multiline) add(m *ircmsg.Message) bool {
	_, batch := m.GetTag("batch")
	if b.batch == "" || batch != b.batch {
		return false
	}
	if b.failed != nil {
		return true
	}
	concat := m.HasTag(tagConcat)
	switch {
	case len(m.Params) < 2, m.Command == "TAGMSG",
		b.lines > 0 && m.Command != b.first.Command,
		concat && (b.lines == 0 || m.Params[1] == ""):
		b.fail("MULTILINE_INVALID", "Invalid line in a multiline batch")
		return true
	case fold(m.Params[0]) != fold(b.target):
		b.fail("MULTILINE_INVALID_TARGET", b.target, m.Params[0], "Invalid target of a line")
		return true
	case b.lines == 0:
		b.first.Command = m.Command
	case concat:
		b.cuts = append(b.cuts, strconv.Itoa(b.text.Len()))
	default:
		b.text.WriteByte('\n')
	}
	b.lines++
	if b.lines > multilineLines {
		b.fail("MULTILINE_MAX_LINES", strconv.Itoa(multilineLines), "Too many lines")
	}
	if b.text.Len()+len(m.Params[1]) > multilineBytes {
		b.fail("MULTILINE_MAX_BYTES", strconv.Itoa(multilineBytes), "The message is too long")
	}
	if b.failed == nil {
		b.text.WriteString(m.Params[1])
	}
	return true
}

// fail marks the batch as invalid. The client gets the failure when it ends the batch.
func (b *multiline) fail(failure ...string) { b.failed = failure }

// batchCommand runs BATCH.
func (c *conn) batchCommand(m *ircmsg.Message) error {
	b, name := &c.multiline, m.Params[0]
	opensMultiline := strings.HasPrefix(name, "+") && len(m.Params) == 3 && m.Params[1] == "draft/multiline"
	switch {
	case opensMultiline && c.has(capMultiline) && b.batch == "":
		*b = multiline{batch: name[1:], target: m.Params[2], label: c.response.label, first: *m}
		c.response.label = "" // the response comes when the batch ends
	case b.batch != "" && name == "-"+b.batch:
		done := c.multiline
		c.multiline = multiline{}
		c.response.label = done.label
		switch {
		case done.failed != nil:
			c.fail("BATCH", done.failed[0], done.failed[1:]...)
		case strings.Trim(done.text.String(), "\n") == "":
			c.fail("BATCH", "MULTILINE_INVALID", "The message has no text")
		default:
			done.first.SetTag(attrCuts, strings.Join(done.cuts, ","))
			l := c.sendTo(&done.first, done.target, done.text.String())
			if l.command != "" && done.first.Command != "NOTICE" {
				c.reply(l)
			}
		}
	default:
		c.fail("BATCH", "MULTILINE_INVALID", name, "This batch cannot begin or end now")
	}
	return nil
}

// multilineBatch returns the parts of a message as a draft/multiline batch. l supplies the source,
// the command and the tags.
func multilineBatch(l line, to string, parts []part) iter.Seq[line] {
	return func(yield func(line) bool) {
		name := newBatchID()
		open, end := l, line{source: l.source, command: "BATCH", params: []string{"-" + name}}
		open.command, open.params = "BATCH", []string{"+" + name, "draft/multiline", to}
		if !yield(open) {
			return
		}
		for _, p := range parts {
			part := line{source: l.source, command: l.command, params: []string{to, p.text}, time: l.time, batch: name}
			if p.continues {
				part.tags = map[string]string{tagConcat: ""}
			}
			if !yield(part) {
				return
			}
		}
		yield(end)
	}
}

// parseCuts parses the value of attrCuts. Its input is untrusted: any client can set the attribute.
func parseCuts(text string) (cuts []int) {
	for s := range strings.SplitSeq(text, ",") {
		if n, err := strconv.Atoi(s); err == nil {
			cuts = append(cuts, n)
		}
	}
	return cuts
}
