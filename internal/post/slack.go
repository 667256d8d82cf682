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
type writer struct {
	strings.Builder
	onlyTexts bool // unknown fields are left out
}

// RenderSlack returns the text, blocks and attachments of a message object as one text in Slack's markup.
// It leaves out unknown fields.
func RenderSlack(message gjson.Result) string {
	w := writer{onlyTexts: true}
	w.message(message)
	return w.String()
}

// line adds a line, unless it is empty.
func (w *writer) line(text string) {
	if strings.TrimSpace(text) != "" {
		w.WriteString(strings.Trim(text, "\n"))
		w.WriteByte('\n')
	}
}

// The fields that message and attachment render, for writer.rest.
var (
	attachmentScalars = set("pretext author_name author_link title_link fallback image_url thumb_url footer id")
	attachmentLists   = set("blocks fields actions")
	messageScalars    = set("pretext author_name author_link title_link fallback image_url thumb_url footer")
	messageLists      = set("blocks fields actions attachments")
)

// message writes a whole post. Old senders put the fields of an attachment into the message itself.
func (w *writer) message(m gjson.Result) {
	if isCard(m) {
		w.card(m, 0)
		return
	}
	before, shown := w.head(m)
	summary := flat(m.Get("text"))
	if shown[summary] {
		summary = ""
	}
	w.withBlocks(summary, m)
	markdown := flat(m.Get("markdown_text"))
	if markdown != summary {
		w.line(fromMarkdown(markdown))
	}
	shown[summary], shown[markdown] = true, true
	w.texts(m, textFields, shown, unchanged)
	for a := range each(m.Get("attachments")) {
		w.attachment(a)
	}
	w.fields(m)
	if w.Len() == before {
		w.line(flat(m.Get("fallback")))
	}
	w.tail(m, before)
	w.rest(m, messageScalars, messageLists)
}

func unchanged(text string) string { return text }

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
	switch {
	case isEncodedFile(a):
		return
	case !a.IsObject() || isCard(a):
		w.card(a, 0)
		return
	}
	before, shown := w.head(a)
	w.texts(a, textFields, shown, unchanged)
	w.fields(a)
	summary := ""
	if fallback := flat(a.Get("fallback")); w.Len() == before && !strings.Contains(w.String()[max(0, before-4096):], fallback) {
		summary = fallback
	}
	w.withBlocks(summary, a)
	w.tail(a, before)
	w.rest(a, attachmentScalars, attachmentLists)
}

// head writes what precedes the text of an attachment. It returns the length of the message before the
// title, and the titles.
func (w *writer) head(a gjson.Result) (before int, shown map[string]bool) {
	w.line(flat(a.Get("pretext")))
	w.line(link(flat(a.Get("author_name")), flat(a.Get("author_link"))))
	before = w.Len()
	title := flat(a.Get("title"))
	w.line(bold(link(title, flat(a.Get("title_link")))))
	shown = map[string]bool{title: true}
	w.texts(a, titleFields, shown, bold)
	return before, shown
}

// tail writes what follows the text of an attachment. before is the result of head.
func (w *writer) tail(a gjson.Result, before int) {
	if url := flat(a.Get("image_url")); url != "" || w.Len() == before {
		w.line(image("", cmp.Or(url, flat(a.Get("thumb_url")))))
	}
	actions := a.Get("actions")
	if buttons := join(actions, " · ", element); buttons != "" {
		w.line(buttons)
	} else {
		w.flatten("actions.", actions, 0)
	}
	w.line(flat(a.Get("footer")))
}

// fieldScalars are the parts of a field that fields renders.
var fieldScalars = set("value")

func (w *writer) fields(a gjson.Result) {
	for f := range each(a.Get("fields")) {
		if !f.IsObject() {
			w.card(f, 0)
			continue
		}
		title := flat(f.Get("title"))
		w.field(title, flat(f.Get("value")))
		w.texts(f, titleFields, map[string]bool{title: true}, bold)
		w.texts(f, textFields, make(map[string]bool), unchanged)
		w.rest(f, fieldScalars, nil)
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
	case "section", "actions", "video":
		w.line(link(text(b.Get("title")), cmp.Or(text(b.Get("title_url")), text(b.Get("video_url")))))
		w.line(text(b.Get("text")))
		w.line(text(b.Get("description")))
		w.fields(b)
		w.line(element(b.Get("accessory")))
		w.line(join(b.Get("elements"), " · ", element))
		return kind == "section"
	default:
		w.card(b, 0)
	}
	return false
}

// element renders a text, an image or a button.
func element(e gjson.Result) string {
	if url := cmp.Or(text(e.Get("image_url")), text(e.Get("slack_file.url"))); url != "" {
		return image(cmp.Or(text(e.Get("title")), text(e.Get("alt_text"))), url)
	}
	return link(cmp.Or(text(e.Get("text")), text(e.Get("alt_text")), text(e.Get("label")), flat(e)), text(e.Get("url")))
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
		return "<#" + get("channel_id") + ">"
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

// firstText returns the first text at one of these paths that is not blank, or "".
func firstText(v gjson.Result, paths ...string) string {
	for _, path := range paths {
		if s := text(v.Get(path)); strings.TrimSpace(s) != "" {
			return s
		}
	}
	return ""
}
