package post

import (
	"cmp"
	"mime"
	"net/http"
	"net/url"
	"strings"
)

// Parameters are what a request says outside of its body, as for ntfy: https://docs.ntfy.sh/publish/.
type Parameters struct {
	Title, Message, Tags string
	Click, Attach        string // URLs
	Actions              string
}

// ParseParameters reads the headers of a request, and the query of its URL.
func ParseParameters(query url.Values, header http.Header) Parameters {
	get := func(names ...string) string { return parameter(query, header, names...) }
	return Parameters{
		Title:   get("title", "ti", "t"),
		Message: strings.ReplaceAll(get("message", "m", "text"), `\n`, "\n"), // a header cannot have a line break
		Tags:    get("tags", "tag", "ta"),
		Click:   get("click"),
		Attach:  get("attach", "a"),
		Actions: get("actions", "action"),
	}
}

// parameter returns the value of the first of these names that a request has: as a header with or
// without "X-", or in its query. A header can be encoded as in RFC 2047.
func parameter(query url.Values, header http.Header, names ...string) string {
	for _, name := range names {
		value := cmp.Or(header.Get("X-"+name), header.Get(name))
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
	for action := range strings.SplitSeq(p.Actions, ";") {
		// Other actions make the phone send a request, and can hold credentials for it.
		if kind, target, _ := strings.Cut(action, ","); strings.HasSuffix(strings.TrimSpace(kind), "view") {
			w.line(escape(strings.TrimSpace(target)))
		}
	}
}
