// Package post reads what programs send to Slack, and Alertmanager's own format. It makes the text of
// a message of it, with the marks of package markup.
//
// Most senders never repeat what was refused. So a value of an unexpected type is no error: it counts as
// text if it can, and else as nothing.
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
	"strconv"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"
)

// Post is a message of a program.
type Post struct {
	Text  string // valid UTF-8; "" if there is nothing to show
	Whole string // if Text is cut: all of it
	Name  string // of the program: one line of at most maxName bytes, or ""

	// Fields of Slack's methods for bots.
	Channel, Thread, TS string

	// Of Alertmanager's own format.
	Group  string // the same for all posts about one group of alerts
	Firing string // see parley.AttrFiring
}

const maxName = 80

// Parse reads JSON, a form with JSON in its field "payload", or a form with the fields of a message. It
// looks at the body, because many scripts send the wrong type. A text over maxText bytes is cut.
func Parse(body []byte, contentType string, maxText int) (Post, error) {
	m, err := message(body, contentType)
	if err != nil {
		return Post{}, err
	}
	p := Post{
		Name:    m.Get("username").String(),
		Channel: m.Get("channel").String(), Thread: m.Get("thread_ts").String(), TS: m.Get("ts").String(),
	}
	var w writer
	if group := m.Get("groupKey"); group.Exists() && m.Get("alerts").IsArray() {
		p.Group, p.Firing = m.Get("receiver").String()+"\x00"+group.String(), w.alerts(m)
	} else {
		w.message(m)
	}
	p.Text, p.Whole = finish(w.String(), maxText, m.Get("link_names").Bool() || m.Get("parse").Str == "full")
	p.Name = strings.Join(strings.FieldsFunc(prefix(p.Name, maxName), func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }), " ")
	return p, nil
}

// Token returns the field "token" of a post, or "". It takes much less time than Parse can.
func Token(body []byte, contentType string) string {
	if body = trim(body); bytes.HasPrefix(body, []byte("{")) {
		return gjson.GetBytes(body, "token").Str
	}
	return form(body, contentType)["token"]
}

// message returns the JSON object in a body.
func message(body []byte, contentType string) (gjson.Result, error) {
	if body = trim(body); !bytes.HasPrefix(body, []byte("{")) {
		fields := form(body, contentType)
		if payload, ok := fields["payload"]; ok {
			body = trim([]byte(payload))
		} else if len(fields) > 0 {
			body = object(fields)
		} else {
			return gjson.Result{}, errors.New(`this is no JSON object, and no form with one in its field payload: send {"text": "…"}`)
		}
	}
	body = repair(body)
	if err := json.Unmarshal(body, &struct{}{}); err != nil {
		return gjson.Result{}, fmt.Errorf("this is no JSON object: %w", err)
	}
	return gjson.ParseBytes(body), nil
}

// object returns fields as JSON that needs repair. json.Marshal can make a text six times as large.
func object(fields map[string]string) []byte {
	b := []byte("{")
	for key, value := range fields {
		b = fmt.Appendf(b, `"%s":"%s",`, quote(key), quote(value))
	}
	return append(b, '}')
}

var quote = strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace

func trim(b []byte) []byte { return bytes.TrimSpace(bytes.TrimPrefix(b, []byte("\ufeff"))) }

// repair mends JSON that a shell script has put together: texts with line breaks and lone backslashes, and
// commas before the end of a list.
func repair(b []byte) []byte {
	out, inText := make([]byte, 0, len(b)), false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '"':
			out, inText = append(out, c), !inText
		case !inText && (c == '}' || c == ']'):
			out = append(bytes.TrimRight(out, ", \t\r\n"), c)
		case !inText || c >= ' ' && c != '\\':
			out = append(out, c)
		case c == '\\' && i+1 < len(b) && (strings.IndexByte(`"\/bfnrt`, b[i+1]) >= 0 || b[i+1] == 'u' && hasHex(b[i+2:], 4)):
			out, i = append(out, c, b[i+1]), i+1
		case c == '\n':
			out = append(out, `\n`...)
		case len(out) < 2*len(b)+4096: // the caller has memory for that much
			out = fmt.Appendf(out, `\u%04x`, c)
		}
	}
	return out
}

// hasHex returns whether b begins with n hexadecimal digits.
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
			value, _ := io.ReadAll(part) // what has arrived
			fields[part.FormName()] = string(value)
		}
		return fields
	}
	// curl -d 'payload={"text": "R&D"}' encodes nothing.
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

// unescape is url.QueryUnescape, but keeps a % that begins no code, as in "95% full".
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

// prefix returns at most n bytes of a text, without half a letter.
func prefix(text string, n int) string { return strings.ToValidUTF8(text[:min(len(text), n)], "") }

// finish turns Slack's markup into a text of at most limit bytes. It cuts at the end of a line, and says
// how much is missing. Only then it returns the whole text, too. linkNames is that of fromSlack.
func finish(slack string, limit int, linkNames bool) (text, whole string) {
	shown := min(len(slack), 6*limit) // to convert megabytes would take long
	text, rest := fromSlack(strings.ToValidUTF8(slack[:shown], "\ufffd"), linkNames), slack[shown:]
	if text := strings.TrimSpace(text); len(text) <= limit && rest == "" {
		return text, ""
	}
	whole = text + unescapeText(rest)
	const note = 80 // bytes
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
