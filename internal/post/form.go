package post

import (
	"bytes"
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
)

// maxFormFields is how many fields a form can have.
const maxFormFields = 1000

// A form is a body in one of the two encodings of HTML forms.
type form struct {
	fields    []formField
	files     []File
	multipart bool
}

type formField struct{ name, value string }

// isMessageField reports whether a field of this name shows that its form is a message.
func isMessageField(name string) bool {
	return textFields[name] || titleFields[name] || isPayload(name) ||
		slices.Contains([]string{"blocks", "attachments", "event_action", "dedup_key"}, name)
}

// isPayload reports whether Slack or Discord expect JSON in a field of this name.
func isPayload(name string) bool { return name == "payload" || name == "payload_json" }

// isMessage tells a form from a text such as "load=5 is high", or "load=5, see /graph?a=1&b=2".
func (f form) isMessage(contentType string) bool {
	hasMessageField := slices.ContainsFunc(f.fields, func(field formField) bool { return isMessageField(field.name) })
	return f.multipart || hasMessageField || len(f.fields) > 1 && !strings.HasPrefix(contentType, "text/plain")
}

// get returns the value of a field, or "".
func (f form) get(name string) string {
	if i := slices.IndexFunc(f.fields, func(field formField) bool { return field.name == name }); i >= 0 {
		return f.fields[i].value
	}
	return ""
}

// object encodes the form as sloppy JSON that repair must fix. It avoids json.Marshal, whose escaping can
// make a text six times as large. If the form has a payload, that is the object, and only such fields as
// "text" are added to it.
func (f form) object() []byte {
	end := []byte("}")
	payload := slices.IndexFunc(f.fields, func(field formField) bool {
		return isPayload(field.name) && bytes.HasPrefix(trim([]byte(field.value)), []byte("{"))
	})
	if payload >= 0 {
		end = trim([]byte(f.fields[payload].value))[1:]
	}
	b := []byte("{")
	for i, field := range f.fields {
		if payload < 0 || i != payload && isMessageField(field.name) {
			b = fmt.Appendf(b, `"%s":"%s",`, quote(field.name), quote(field.value))
		}
	}
	return append(b, end...)
}

var quote = strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace

// parseForm reads a body as a form. It has no fields if the body is none.
func parseForm(body []byte, contentType string) (form, error) {
	if _, params, _ := mime.ParseMediaType(contentType); params["boundary"] != "" {
		return parseMultipart(multipart.NewReader(bytes.NewReader(body), params["boundary"]))
	}
	return parseURLEncoded(body), nil
}

func parseMultipart(parts *multipart.Reader) (form, error) {
	f := form{multipart: true}
	for {
		part, err := parts.NextPart()
		switch {
		case errors.Is(err, io.EOF):
			return f, nil
		case err != nil:
			return f, fmt.Errorf("the form is damaged: %.200v", err)
		case len(f.fields)+len(f.files) == maxFormFields:
			return f, fmt.Errorf("the form has too many fields: limit %d", maxFormFields)
		}
		value, err := io.ReadAll(part)
		switch name := part.FormName(); {
		// With curl -F text=@FILE, even a text has the name of a file. It can do without the last boundary.
		case part.FileName() == "" || isSecret(name) || isMessageField(name) && isText(value):
			f.fields = append(f.fields, formField{name, string(value)})
		case err != nil:
			return f, fmt.Errorf("the file %.80q is incomplete: %w", part.FileName(), err)
		default:
			f.files = append(f.files, File{Name: part.FileName(), Content: value})
		}
	}
}

// startsWithField reports whether b begins with the name of a field and an equals sign.
func startsWithField(b []byte) bool {
	endsName := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_.%[]-", r)
	}
	i := bytes.IndexFunc(b, endsName)
	return i > 0 && b[i] == '='
}

// cutValue splits b at the first ampersand that a field follows.
func cutValue(b []byte) (value, rest []byte) {
	for i, c := range b {
		if c == '&' && startsWithField(b[i+1:]) {
			return b[:i], b[i+1:]
		}
	}
	return b, nil
}

// parseURLEncoded tolerates the values that curl -d sends without any encoding, as in "text=R&D is down":
// an ampersand ends a value only if a name and an equals sign follow.
func parseURLEncoded(body []byte) (f form) {
	if !startsWithField(body) {
		return f
	}
	sawPayload := false
	for len(body) > 0 {
		name, value, _ := bytes.Cut(body, []byte("="))
		body = nil
		// A payload that is not encoded, as in payload={"text": "a&b=c"}, takes the rest of the body.
		// Only the first is tested, because that reads all of it.
		if isPayload(string(name)) && !sawPayload {
			sawPayload = true
			if json.Valid(repair(value)) {
				payload := string(value)
				if !strings.Contains(payload, " ") {
					payload = unescape(value)
				}
				f.fields = append(f.fields, formField{string(name), payload})
				break
			}
		}
		if len(f.fields) < maxFormFields-1 { // the last value takes all that follows
			value, body = cutValue(value)
		}
		f.fields = append(f.fields, formField{unescape(name), unescape(value)})
	}
	return f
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
