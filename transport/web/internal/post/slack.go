package post

import (
	"cmp"
	"encoding/json"
	"iter"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
)

// writer collects the lines of a message in Slack's markup. Its methods render the JSON of Block Kit
// (https://docs.slack.dev/reference/block-kit) and of Slack's legacy attachments.
type writer struct{ strings.Builder }

// line adds a line, unless it is empty.
func (w *writer) line(text string) {
	if strings.TrimSpace(text) != "" {
		w.WriteString(strings.Trim(text, "\n"))
		w.WriteByte('\n')
	}
}

// otherTextFields hold the text in the formats of other services: ntfy and Gotify, Apprise, and Discord.
var otherTextFields = []string{"message", "body", "content"}

func (w *writer) message(m gjson.Result) {
	w.withBlocks(cmp.Or(text(m.Get("text")), fromMarkdown(text(m.Get("markdown_text")))), m)
	for a := range each(m.Get("attachments")) {
		w.attachment(a)
	}
	hasText := w.Len() > 0
	if !hasText { // old senders put the fields of an attachment into the message itself
		w.attachment(m)
	} else {
		w.fields(m)
	}
	if !hasText {
		for _, name := range otherTextFields {
			w.line(text(m.Get(name)))
		}
	}
}

// withBlocks writes the blocks of v. summary is Slack's fallback for clients without blocks. It is
// written only if the blocks hold mere additions, such as buttons, or if only the summary has a mention.
func (w *writer) withBlocks(summary string, v gjson.Result) {
	var blocks writer
	complete := false
	for b := range each(v.Get("blocks")) {
		before := blocks.Len()
		if blocks.block(b) && blocks.Len() > before {
			complete = true
		}
	}
	if !complete || mention.MatchString(summary) && !mention.MatchString(blocks.String()) {
		w.line(summary)
	}
	w.line(blocks.String())
}

func (w *writer) attachment(a gjson.Result) {
	get := func(key string) string { return text(a.Get(key)) }
	w.line(get("pretext"))
	w.line(link(get("author_name"), get("author_link")))
	before := w.Len()
	w.line(bold(link(get("title"), get("title_link"))))
	w.line(text(a))
	w.fields(a)
	summary := ""
	if w.Len() == before && !strings.Contains(w.String()[max(0, before-4096):], get("fallback")) {
		summary = get("fallback")
	}
	w.withBlocks(summary, a)
	if url := get("image_url"); url != "" || w.Len() == before {
		w.line(image("", cmp.Or(url, get("thumb_url"))))
	}
	w.line(join(a.Get("actions"), " · ", element))
	w.line(get("footer"))
}

func (w *writer) fields(a gjson.Result) {
	for f := range each(a.Get("fields")) {
		title, value := text(f.Get("title")), cmp.Or(join(f.Get("value"), ", ", text), text(f))
		if title != "" && value != "" {
			title = strings.TrimSuffix(title, ":") + ":"
		}
		w.line(strings.TrimSpace(bold(title) + " " + value))
	}
}

// block writes a block, and reports whether its type carries the main text of a message.
func (w *writer) block(b gjson.Result) (main bool) {
	switch kind := b.Get("type").String(); kind {
	case "header":
		w.line(bold(text(b.Get("text"))))
	case "markdown":
		w.line(fromMarkdown(text(b.Get("text"))))
		return true
	case "rich_text":
		w.line(rich(b, 0))
		return true
	case "table":
		for row := range each(b.Get("rows")) {
			w.line(join(row, " | ", func(cell gjson.Result) string { return rich(cell, 0) }))
		}
	case "image":
		w.line(element(b))
	case "context":
		w.line(cmp.Or(join(b.Get("elements"), " ", text), join(b.Get("elements"), " ", element))) // images beside text are only icons
	default: // section, actions, video, and those that Slack will add
		w.line(link(text(b.Get("title")), cmp.Or(text(b.Get("title_url")), text(b.Get("video_url")))))
		w.line(text(b.Get("text")))
		w.fields(b)
		w.line(element(b.Get("accessory")))
		w.line(join(b.Get("elements"), " · ", element))
		return kind == "section"
	}
	return false
}

// element renders a text, an image or a button.
func element(e gjson.Result) string {
	if url := cmp.Or(text(e.Get("image_url")), text(e.Get("slack_file.url"))); url != "" {
		return image(cmp.Or(text(e.Get("title")), text(e.Get("alt_text"))), url)
	}
	return link(cmp.Or(text(e.Get("text")), text(e.Get("alt_text"))), text(e.Get("url")))
}

// image renders an image as a link, so that neither a node nor a browser fetches it automatically.
func image(title, url string) string {
	if url == "" {
		return ""
	}
	return link(cmp.Or(title, "image"), url)
}

// rich renders an element of a rich_text block, with the elements nested in it.
func rich(e gjson.Result, depth int) string {
	if depth > 4 { // Slack nests no deeper
		return ""
	}
	get := func(key string) string { return escape(text(e.Get(key))) }
	inner := func(e gjson.Result) string { return rich(e, depth+1) }
	parts := e.Get("elements")
	switch get("type") {
	case "rich_text":
		return join(parts, "\n", func(e gjson.Result) string { return strings.TrimSuffix(inner(e), "\n") })
	case "rich_text_list":
		n, ordered := 0, get("style") == "ordered"
		return join(parts, "\n", func(item gjson.Result) string {
			n++
			if ordered {
				return strconv.Itoa(n) + ". " + inner(item)
			}
			return "• " + inner(item)
		})
	case "rich_text_quote":
		return "> " + strings.ReplaceAll(join(parts, "", inner), "\n", "\n> ")
	case "rich_text_preformatted":
		return "```\n" + join(parts, "", inner) + "\n```"
	case "emoji":
		return ":" + get("name") + ":"
	case "user", "usergroup":
		return "<@" + get("user_id") + get("usergroup_id") + ">"
	case "channel":
		return "#" + get("channel_id")
	case "broadcast":
		return "<!" + get("range") + ">"
	case "date":
		return "<!date^" + get("timestamp") + "^|" + get("fallback") + ">"
	default:
		s := link(get("text"), get("url")) + join(parts, "", inner)
		for _, style := range [...][2]string{{"code", "`"}, {"strike", "~"}, {"italic", "_"}, {"bold", "*"}} {
			if e.Get("style." + style[0]).Bool() {
				s = enclose(s, style[1])
			}
		}
		return s
	}
}

// each yields the elements of a JSON array, or a single value once. It also parses JSON inside a string,
// which is how forms carry arrays.
func each(v gjson.Result) iter.Seq[gjson.Result] {
	if s := strings.TrimSpace(v.Str); strings.IndexAny(s, "[{") == 0 && json.Valid([]byte(s)) {
		v = gjson.Parse(s)
	}
	return values(v)
}

func values(v gjson.Result) iter.Seq[gjson.Result] {
	return func(yield func(gjson.Result) bool) {
		if v.IsArray() {
			v.ForEach(func(_, e gjson.Result) bool { return yield(e) })
		} else if v.Type != gjson.Null {
			yield(v)
		}
	}
}

// join renders each element of a JSON array with show, and joins the results that are not empty.
func join(list gjson.Result, between string, show func(gjson.Result) string) string {
	var b strings.Builder
	for e := range values(list) {
		s := show(e)
		if s != "" && b.Len() > 0 {
			b.WriteString(between)
		}
		b.WriteString(s)
	}
	return b.String()
}

// text returns a JSON string, number or boolean as text. For an object, it uses the field "text".
func text(v gjson.Result) string {
	if v.IsObject() {
		v = v.Get("text")
	}
	switch v.Type {
	case gjson.JSON:
		return ""
	case gjson.Number:
		return v.Raw
	}
	return v.String()
}
