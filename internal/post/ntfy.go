package post

import (
	"cmp"
	"iter"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/tidwall/gjson"
)

// Parameters are what a request says outside of its body, as for ntfy: https://docs.ntfy.sh/publish/.
type Parameters struct {
	Title, Message, Tags string
	Click, Attach        string // URLs
	Actions              string
	Filename             string // of Attach; without that, the body is a file with this name
}

// ParseParameters reads the headers of a request, and the query of its URL.
func ParseParameters(query url.Values, header http.Header) Parameters {
	get := func(names ...string) string { return parameter(query, header, names...) }
	return Parameters{
		Title:    get("title", "ti", "t"),
		Message:  strings.ReplaceAll(get("message", "m", "text"), `\n`, "\n"), // a header cannot have a line break
		Tags:     get("tags", "tag", "ta"),
		Click:    get("click"),
		Attach:   get("attach", "a"),
		Actions:  get("actions", "action"),
		Filename: get("filename"),
	}
}

// httpPriority matches the header Priority of RFC 9218, which browsers and proxies add.
var httpPriority = regexp.MustCompile(`^(u=\d|i$|i,)`)

// parameter returns the value of the first of these names that a request has: as a header with or
// without "X-", or in its query. A header can be encoded as in RFC 2047.
func parameter(query url.Values, header http.Header, names ...string) string {
	for _, name := range names {
		value := cmp.Or(header.Get("X-"+name), header.Get(name))
		if name == "priority" && httpPriority.MatchString(value) {
			value = ""
		}
		if decoded, err := new(mime.WordDecoder).DecodeHeader(value); err == nil {
			value = decoded
		}
		if value = cmp.Or(value, query.Get(name)); value != "" {
			return value
		}
	}
	return ""
}

// beforeBody writes the parameters that precede the body of a post.
func (w *writer) beforeBody(p Parameters) {
	w.line(bold(escape(p.Title)))
	w.line(escape(p.Message))
}

// afterBody writes the parameters that follow the body of a post.
func (w *writer) afterBody(p Parameters) {
	if p.Tags != "" {
		w.field("tags", escape(p.Tags))
	}
	w.line(escape(p.Click))
	w.line(escape(p.Attach))
	for a := range actions(p.Actions) {
		if a["action"] != "view" { // it makes the phone send a request, and can hold credentials for it
			delete(a, "url")
		}
		w.line(link(escape(a["label"]), a["url"]))
	}
}

// actionField matches a field of an action: an optional name, a value that may be in quotes, and a
// comma, or the semicolon that ends the action.
var actionField = regexp.MustCompile(`\s*(?:([\w.-]+)\s*=\s*)?(?:"((?:\\.|[^"])*)"|'((?:\\.|[^'])*)'|([^,;]*))\s*([,;]|$)`)

// actions yields the fields of each action in a parameter, which is a JSON array, or a list such as
// "view, Open, https://example.org; action=broadcast, label=Ring".
func actions(parameter string) iter.Seq[map[string]string] {
	return func(yield func(map[string]string) bool) {
		if list := gjson.Parse(parameter); list.IsArray() {
			list.ForEach(func(_, a gjson.Result) bool {
				return yield(map[string]string{"action": a.Get("action").Str, "label": a.Get("label").Str, "url": a.Get("url").Str})
			})
			return
		}
		unnamed := []string{"action", "label", "url"} // by position
		a, position := make(map[string]string), 0
		for _, field := range actionField.FindAllStringSubmatch(parameter, maxFormFields) {
			name, value, separator := field[1], strings.TrimSpace(field[2]+field[3]+field[4]), field[5]
			if name == "" && position < len(unnamed) {
				name = unnamed[position]
			}
			a[name] = value
			position++
			if separator != "," {
				if !yield(a) {
					return
				}
				a, position = make(map[string]string), 0
			}
		}
	}
}
