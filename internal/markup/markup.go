// Package markup handles the inline formatting of messages: `code`, *bold*, _italic_, ~strikethrough~ and
// [labeled](https://example.org) links. The web client implements the same rules.
package markup

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

var (
	verbatim = regexp.MustCompile("(?s:```.*?```)|`[^`\n]+`")
	named    = regexp.MustCompile(`\[((?:[^\[\]\n]|\[[^\[\]\n]*\])+)\]\(((?:https?://|mailto:)[^\s()]+)\)`)
	inURL    = strings.NewReplacer("(", "%28", ")", "%29", " ", "%20")
)

// Link returns the markup for a labeled link. If that would not parse as a link, it returns the label
// followed by the URL.
func Link(label, url string) string {
	label = strings.Join(strings.Fields(label), " ")
	if label == "" || label == url {
		return url
	}
	if link := "[" + label + "](" + inURL.Replace(url) + ")"; named.FindString(link) == link {
		return link
	}
	return label + " " + url
}

// OutsideCode applies change to the parts of text that are not code spans or code blocks.
func OutsideCode(text string, change func(string) string) string {
	var b strings.Builder
	end := 0
	for _, code := range verbatim.FindAllStringIndex(text, -1) {
		b.WriteString(change(text[end:code[0]]) + text[code[0]:code[1]])
		end = code[1]
	}
	return b.String() + change(text[end:])
}

// Plain returns the body of a message for terminals and IRC clients. Text that people typed is left as it
// is. Text from a bot or webhook loses its markup, except for code and strikethrough.
func Plain(m *parley.Message) string {
	if !name.IsRoom(m.From) && m.Attributes.Get(parley.AttrName) == "" {
		return m.Attributes.NameFile(m.Body)
	}
	return m.Attributes.NameFile(OutsideCode(m.Body, func(text string) string {
		return named.ReplaceAllString(unmark(unmark(text, '*'), '_'), "$1 <$2>")
	}))
}

// unmark removes pairs of an emphasis mark, such as '*', that enclose whole words within one line.
func unmark(text string, mark rune) string {
	var b strings.Builder
	end, open := 0, -1
	for i, r := range text {
		if r == '\n' {
			open = -1
		}
		if r != mark {
			continue
		}
		before, _ := utf8.DecodeLastRuneInString(text[:i])
		after, _ := utf8.DecodeRuneInString(text[i+1:])
		switch {
		case before == mark || after == mark:
			open = -1
		case open >= 0 && !unicode.IsSpace(before) && before != '/' && isBorder(after, `.,;:!?)]"'*_~`):
			b.WriteString(text[end:open] + text[open+1:i])
			end, open = i+1, -1
		case isBorder(before, `(["'*_~`) && !isBorder(after, "./"):
			open = i
		}
	}
	return b.String() + text[end:]
}

// isBorder reports whether r can delimit emphasis: a space, one of others, or the edge of the text.
func isBorder(r rune, others string) bool {
	return r == utf8.RuneError || unicode.IsSpace(r) || strings.ContainsRune(others, r)
}
