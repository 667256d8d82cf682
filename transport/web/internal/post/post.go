// Package post parses what webhook senders and bots post, in Slack's formats or in Alertmanager's, and
// converts it to the text of a message in the syntax of package markup.
//
// Most senders never retry a refused post, so parsing is lenient: a value of an unexpected type is used
// as text if possible, and else ignored.
package post

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley"
)

// Post is a parsed request of a webhook sender or a bot.
type Post struct {
	Text   string // valid UTF-8; "" if there is nothing to show
	Whole  string // the full text if Text is truncated, else ""
	Name   string // the sender's display name: one line of at most maxName bytes, or ""
	Alert  string // the value for parley.AttrAlert, or ""
	Urgent bool   // the sender asks to page

	// Fields of Slack's methods for bots.
	Channel, Thread, TS string
	// LikeSlack is true if the post is JSON or a form in any format but Alertmanager's, so that its
	// sender may expect exactly the answer that Slack gives.
	LikeSlack bool

	// Fields that only Alertmanager's format has.
	Group  string         // the same for all posts about one group of alerts
	Alerts []parley.Alert // at most parley.MaxAlerts
}

// Options say how a post is read.
type Options struct {
	ContentType string
	MaxText     int  // a text of more bytes is truncated
	PlainText   bool // a body in none of the known formats is the text itself
	Paging      Paging
}

const (
	maxName = 80
	// maxAlertText limits the text of a group of alerts, in bytes, so that it fits into one frame
	// together with parley.AttrAlerts.
	maxAlertText = 64 << 10
	// warningSpace is the bytes left free for the line by which the cluster says that it could not page.
	warningSpace = 128
)

// Parse reads JSON, a form with JSON in its field "payload", or a form with the fields of a message. It
// detects the format from the body, because many scripts send the wrong Content-Type.
func Parse(body []byte, o Options) (Post, error) {
	m, plain, err := message(body, o)
	if err != nil {
		return Post{}, err
	}
	p := Post{
		Name:    m.Get("username").String(),
		Channel: m.Get("channel").String(), Thread: m.Get("thread_ts").String(), TS: m.Get("ts").String(),
	}
	var w writer
	if group := m.Get("groupKey"); group.Exists() && m.Get("alerts").IsArray() {
		p.Group = m.Get("receiver").String() + "\x00" + group.String()
		p.Alert = w.alerts(m)
		p.Alerts = listAlerts(m, o.Paging)
		p.Urgent = slices.ContainsFunc(p.Alerts, func(a parley.Alert) bool { return a.State == parley.AlertStateUrgent })
		o.MaxText = min(o.MaxText, maxAlertText)
	} else {
		w.message(m)
		p.Alert = alertOfAttachments(m)
		p.Urgent = o.Paging.pagesForMessage(p.Alert)
		p.LikeSlack = !plain
	}
	if p.Urgent {
		o.MaxText -= min(warningSpace, o.MaxText/4)
	}
	p.Text, p.Whole = finish(w.String(), o.MaxText, m.Get("link_names").Bool() || m.Get("parse").Str == "full")
	isBlank := func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }
	p.Name = strings.Join(strings.FieldsFunc(prefix(p.Name, maxName), isBlank), " ")
	return p, nil
}

// Token returns the field "token" of a post, or "". It is much cheaper than Parse, so it can run before
// the sender is authenticated.
func Token(body []byte, contentType string) string {
	if body = trim(body); bytes.HasPrefix(body, []byte("{")) {
		return gjson.GetBytes(body, "token").Str
	}
	return form(body, contentType)["token"]
}

// message returns the JSON object in a body. For plain text, it makes one, and plain is true.
func message(body []byte, o Options) (m gjson.Result, plain bool, err error) {
	if body = trim(body); !bytes.HasPrefix(body, []byte("{")) {
		fields := form(body, o.ContentType)
		payload, hasPayload := fields["payload"]
		switch {
		case hasPayload:
			body = trim([]byte(payload))
		case o.PlainText && isPlainText(body, o.ContentType, fields):
			body, plain = object(map[string]string{"text": escape(string(body))}), true
		case len(fields) > 0:
			body = object(fields)
		default:
			return m, false, errors.New(`this is no JSON object, and no form with one in its field payload: send {"text": "…"}`)
		}
	}
	body = repair(body)
	if err := json.Unmarshal(body, &struct{}{}); err != nil {
		return m, false, fmt.Errorf("this is no JSON object: %w", err)
	}
	return gjson.ParseBytes(body), plain, nil
}

// formFields are the fields by which a form is told from a text such as "load=5 is high".
var formFields = append([]string{"text", "markdown_text", "blocks", "attachments", "title", "token", "channel"}, otherTextFields...)

// isPlainText reports whether a body that is no JSON object is a text for people. fields are the result
// of reading it as a form.
func isPlainText(body []byte, contentType string, fields map[string]string) bool {
	isBinary := bytes.IndexByte(body, 0) >= 0
	isForm := strings.HasPrefix(contentType, "multipart/") || slices.ContainsFunc(formFields, func(name string) bool {
		_, found := fields[name]
		return found
	})
	return !isBinary && !isForm
}

// object encodes form fields as sloppy JSON that repair must fix. It avoids json.Marshal, whose
// escaping can make a text six times as large.
func object(fields map[string]string) []byte {
	b := []byte("{")
	for key, value := range fields {
		b = fmt.Appendf(b, `"%s":"%s",`, quote(key), quote(value))
	}
	return append(b, '}')
}

var quote = strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace

func trim(b []byte) []byte { return bytes.TrimSpace(bytes.TrimPrefix(b, []byte("\ufeff"))) }

// repair fixes the mistakes in JSON that shell scripts assemble: raw line breaks and lone backslashes in
// strings, and trailing commas.
func repair(b []byte) []byte {
	out := make([]byte, 0, len(b))
	inText := false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '"':
			out = append(out, c)
			inText = !inText
		case !inText && (c == '}' || c == ']'):
			out = append(bytes.TrimRight(out, ", \t\r\n"), c)
		case !inText || c >= ' ' && c != '\\':
			out = append(out, c)
		case c == '\\' && i+1 < len(b) && (strings.IndexByte(`"\/bfnrt`, b[i+1]) >= 0 || b[i+1] == 'u' && hasHex(b[i+2:], 4)):
			out = append(out, c, b[i+1])
			i++
		case c == '\n':
			out = append(out, `\n`...)
		case len(out) < 2*len(b)+4096: // bounds the growth to what the caller has reserved
			out = fmt.Appendf(out, `\u%04x`, c)
		}
	}
	return out
}

// hasHex reports whether b begins with n hexadecimal digits.
func hasHex(b []byte, n int) bool {
	return len(b) >= n && len(bytes.Trim(b[:n], "0123456789abcdefABCDEF")) == 0
}

// maxFields is how many fields of a form are read.
const maxFields = 64

// form returns the fields of a form.
func form(body []byte, contentType string) map[string]string {
	fields := make(map[string]string)
	if _, params, _ := mime.ParseMediaType(contentType); params["boundary"] != "" {
		parts := multipart.NewReader(bytes.NewReader(body), params["boundary"])
		for part, err := parts.NextPart(); err == nil && len(fields) < maxFields; part, err = parts.NextPart() {
			value, _ := io.ReadAll(part) // after an error, use what was read
			fields[part.FormName()] = string(value)
		}
		return fields
	}
	// The payload may not be URL-encoded at all, as with curl -d 'payload={"text": "R&D"}'.
	if _, payload, _ := bytes.Cut(body, []byte("payload=")); json.Valid(repair(payload)) {
		fields["payload"] = string(payload)
		if !bytes.ContainsRune(payload, ' ') {
			fields["payload"] = unescape(payload)
		}
		return fields
	}
	for field := range bytes.SplitSeq(body, []byte("&")) {
		if key, value, ok := bytes.Cut(field, []byte("=")); ok && len(fields) < maxFields {
			fields[string(key)] = unescape(value)
		}
	}
	return fields
}

// unescape is url.QueryUnescape, but keeps a % that starts no escape sequence, as in "95% full".
func unescape(b []byte) string {
	var out strings.Builder
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '+':
			out.WriteByte(' ')
		case c == '%' && hasHex(b[i+1:], 2):
			code, _ := strconv.ParseUint(string(b[i+1:i+3]), 16, 8)
			out.WriteByte(byte(code))
			i += 2
		default:
			out.WriteByte(c)
		}
	}
	return out.String()
}

// prefix returns at most the first n bytes of a text, without invalid or partial UTF-8 sequences.
func prefix(text string, n int) string { return strings.ToValidUTF8(text[:min(len(text), n)], "") }

// finish converts Slack's markup to a text of at most limit bytes. A longer text is truncated, at the end
// of a line if possible, with a note on how much is missing; only then is whole not empty. linkNames is
// passed to fromSlack.
func finish(slack string, limit int, linkNames bool) (text, whole string) {
	shown := min(len(slack), 6*limit) // converting megabytes would be slow
	text = fromSlack(strings.ToValidUTF8(slack[:shown], "\ufffd"), linkNames)
	rest := slack[shown:]
	if text := strings.TrimSpace(text); len(text) <= limit && rest == "" {
		return text, ""
	}
	whole = text + unescapeText(rest)
	const note = 80 // bytes reserved for the note about the truncation
	kept := prefix(text, cmp.Or(max(limit-note, 0), limit))
	if i := strings.LastIndexByte(kept, '\n'); i > len(kept)/2 {
		kept = kept[:i]
	}
	rest = strings.TrimSpace(text[len(kept):] + rest)
	if strings.Count(kept, "```")%2 == 1 {
		kept += "\n```"
	}
	lines := "1 more line"
	if n := strings.Count(rest, "\n"); n > 0 {
		lines = fmt.Sprintf("%d more lines", n+1)
	}
	return prefix(fmt.Sprintf("%s\n… cut here: %s with %d bytes missing", kept, lines, len(rest)), limit), whole
}
