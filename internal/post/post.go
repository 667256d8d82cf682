// Package post parses what webhook senders and bots post, and converts it to the text of a message in
// the syntax of package markup. It knows the formats of Slack, Alertmanager, PagerDuty, Uptime Kuma,
// Discord, Teams and ntfy, and shows any other JSON or form field by field.
//
// Most senders never retry a refused post, so parsing is lenient: a value of an unexpected type is shown
// like an unknown field.
package post

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/strutil"
)

// Post is a parsed request of a webhook sender or a bot.
type Post struct {
	Text  string // valid UTF-8; "" if there is nothing to show
	Whole string // the full text if Text is truncated, else ""
	Name  string // the sender's display name: one line of at most maxName bytes, or ""
	Alert string // the value for parley.AttrAlert, or ""
	Files []File // at most MaxFiles

	// Fields of Slack's methods for bots.
	Channel, Thread, TS string
	Filename            string
	Uploads             []Upload // cut after MaxFiles+1

	// LikeSlack is true if the post is JSON or a form in any format but Alertmanager's, so that its
	// sender may expect exactly the answer that Slack gives.
	LikeSlack bool
	// ForNtfy is true if the post names a topic, as ntfy's JSON does.
	ForNtfy bool

	Alerts []parley.Alert // at most parley.MaxAlerts
	Group  uint64         // as in parley.Post
	Event  Event
}

// Urgent reports whether one of the post's alerts should page.
func (p *Post) Urgent() bool {
	return slices.ContainsFunc(p.Alerts, func(a parley.Alert) bool { return a.State == parley.AlertStateUrgent })
}

// File is a file that a post contains.
type File struct {
	Name    string
	Content []byte
}

// Upload refers to a file that a bot has uploaded before.
type Upload struct {
	ID    string `json:"id"`
	Title string `json:"title"`
}

// MaxFiles is how many files a post can have. Each becomes a message.
const MaxFiles = 10

// Options say how a post is read.
type Options struct {
	ContentType string
	MaxText     int    // a text of more bytes is truncated
	Webhook     bool   // plain text and unknown fields are shown; in Slack's API, those fields are options
	Token       string // the sender's credential, which must not appear in a text or title
	Parameters  Parameters
	Paging      Paging
}

// redact removes the token from a text. Some senders report the URL that they post to.
func (o Options) redact(text string) string {
	if o.Token == "" {
		return text
	}
	return strings.ReplaceAll(text, o.Token, "TOKEN")
}

// title returns a text as the title of a parley.Alert. It redacts first, or a part of the token could stay.
func (o Options) title(text string) string {
	text = strings.ToValidUTF8(strings.TrimSpace(o.redact(text)), "\ufffd")
	if len(text) > parley.MaxAlertTitle {
		return prefix(text, parley.MaxAlertTitle-len("…")) + "…"
	}
	return text
}

const (
	maxName  = 80
	maxTitle = 1000 // of an Upload
	// maxFields is how many labels of an alert, or severities of a URL, are compared with others.
	maxFields = 64
	// warningSpace is the bytes left free for the line by which the cluster says that it could not page.
	warningSpace = 128
)

// Parse reads JSON, a form with JSON in its field "payload", a form with the fields of a message, or
// plain text. It detects the format from the body, because many scripts send the wrong Content-Type.
func Parse(body []byte, o Options) (Post, error) {
	m, p, err := decode(body, o)
	if err != nil {
		return Post{}, err
	}
	if p.Files, err = appendEncodedFiles(p.Files, m); err != nil {
		return Post{}, err
	}
	m = unwrapHeartbeat(m)
	p.readArguments(m, o)
	w := writer{onlyTexts: !o.Webhook}
	w.beforeBody(o.Parameters)
	keyless := false
	switch {
	case isGroup(m):
		p.readGroup(&w, m, o)
		p.LikeSlack = false
		// A group that fires must page even if it lists no alerts.
		keyless = len(p.Alerts) == 0 && p.Alert == parley.AlertFiring && o.Paging.pagesForSeverity(text(m.Get("commonLabels.severity")))
	case o.Webhook && actionOf(m) != "":
		before := w.Len()
		if err := p.readEvent(&w, m, o); err != nil || w.Len() == before {
			return p, err
		}
	case o.Webhook && isHeartbeat(m):
		p.readHeartbeat(&w, m, o)
	default:
		keyless = true
		w.message(m)
		p.ForNtfy = m.Get("topic").Exists()
		if p.ForNtfy && isUrgentPriority(text(m.Get("priority"))) { // Gotify has a priority too, but its 5 is the usual one
			o.Paging.all = true
		}
	}
	w.afterBody(o.Parameters)
	if len(p.Uploads) > 0 && !o.Webhook {
		w.line(escape(p.Uploads[0].Title))
	}
	if w.Len() == 0 && len(p.Files) > 0 {
		w.line(escape(p.Files[0].Name))
	}
	if o.Paging.pages() {
		o.MaxText -= min(warningSpace, o.MaxText/4)
	}
	p.Text, p.Whole = finish(o.redact(w.String()), o.MaxText, m.Get("link_names").Bool() || m.Get("parse").Str == "full")
	if keyless {
		p.readKeyless(m, o)
	}
	return p, nil
}

// readArguments reads the fields that say where a message goes, and in whose name.
func (p *Post) readArguments(m gjson.Result, o Options) {
	isBlank := func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }
	p.Name = strings.Join(strings.FieldsFunc(prefix(o.redact(m.Get("username").String()), maxName), isBlank), " ")
	p.Channel = cmp.Or(m.Get("channel").String(), m.Get("channel_id").String(), m.Get("channels").String())
	p.Thread = m.Get("thread_ts").String()
	p.TS = m.Get("ts").String()
	p.Filename = m.Get("filename").String()
	for f := range each(m.Get("files")) {
		if len(p.Uploads) > MaxFiles {
			break
		}
		title, _ := finish(escape(text(f.Get("title"))), maxTitle, false)
		p.Uploads = append(p.Uploads, Upload{ID: f.Get("id").String(), Title: title})
	}
}

// appendEncodedFiles appends the files that Apprise puts into the attachments of a message. It fails if
// there are more than MaxFiles then.
func appendEncodedFiles(files []File, m gjson.Result) ([]File, error) {
	for a := range values(m.Get("attachments")) {
		if !isEncodedFile(a) || len(files) > MaxFiles {
			continue
		}
		name := text(a.Get("filename"))
		content, err := base64.StdEncoding.DecodeString(a.Get("base64").Str)
		if err != nil {
			return nil, fmt.Errorf("the attachment %.80q: %w", name, err)
		}
		files = append(files, File{Name: name, Content: content})
	}
	if len(files) > MaxFiles {
		return nil, fmt.Errorf("the post has too many files: limit %d", MaxFiles)
	}
	return files, nil
}

func isEncodedFile(attachment gjson.Result) bool { return attachment.Get("base64").Exists() }

// Token returns the field "token" of a post, or "". It is much cheaper than Parse, so it can run before
// the sender is authenticated.
func Token(body []byte, contentType string) string {
	if body = trim(body); bytes.HasPrefix(body, []byte("{")) {
		return gjson.GetBytes(body, "token").Str
	}
	f, _ := parseForm(body, contentType) // Parse reports the error
	return f.get("token")
}

// decode returns the JSON object in a body. For a form or plain text, it makes one. Of the post, it sets
// Files and LikeSlack.
func decode(body []byte, o Options) (m gjson.Result, p Post, err error) {
	if name := o.Parameters.Filename; name != "" && o.Parameters.Attach == "" && len(body) > 0 {
		return m, Post{Files: []File{{Name: name, Content: body}}}, nil
	}
	body = trim(body)
	mayBeText := o.Webhook && isText(body)
	object := body
	if bytes.HasPrefix(body, []byte("{")) {
		// What begins like JSON and is none is refused, unless the sender calls it something else.
		mayBeText = mayBeText && o.ContentType != "" && !strings.Contains(o.ContentType, "json")
	} else {
		f, err := parseForm(body, o.ContentType)
		switch {
		case err != nil:
			return m, p, err
		case mayBeText && !f.isMessage(o.ContentType):
			return plainText(body), p, nil
		case !f.isMessage(o.ContentType) && (o.Webhook || len(f.fields) == 0):
			return m, p, errors.New(`this is no JSON object, and no form with one in its field payload: send {"text": "…"}`)
		}
		object, p.Files, mayBeText = f.object(), f.files, false
	}
	object = repair(object)
	switch err := json.Unmarshal(object, &struct{}{}); {
	case err == nil:
		p.LikeSlack = true
		return gjson.ParseBytes(object), p, nil
	case mayBeText:
		return plainText(body), p, nil
	default:
		return m, p, fmt.Errorf("this is no JSON object: %w", err)
	}
}

func isText(b []byte) bool { return bytes.IndexByte(b, 0) < 0 }

// plainText returns a message that shows a text as it is.
func plainText(text []byte) gjson.Result {
	f := form{fields: []formField{{"text", escape(string(text))}}}
	return gjson.ParseBytes(repair(f.object()))
}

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

// prefix returns at most the first n bytes of a text, without invalid or partial UTF-8 sequences.
func prefix(text string, n int) string { return strings.ToValidUTF8(strutil.Truncate(text, n), "") }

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
