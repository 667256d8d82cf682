// Package markup handles the inline formatting of messages: `code`, *bold*, _italic_, ~strikethrough~ and
// [labeled](https://example.org) links. The web client implements the same rules, and its tests read
// testdata/plain.json, too.
package markup

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

const (
	blockPattern = "(?s:```.*?```)"
	spanPattern  = "`[^`\n]+`"
	linkPattern  = `\[((?:[^\[\]\n]|\[[^\[\]\n]*\])+)\]\(((?:https?://|mailto:)[^\s()]+)\)`
	urlPattern   = `\bhttps?://[^\s<>"]+`
	markPattern  = `(\*\*|[*_~])`
)

var (
	codeBlock = regexp.MustCompile(blockPattern)
	verbatim  = regexp.MustCompile(blockPattern + "|" + spanPattern)
	named     = regexp.MustCompile(linkPattern)
	// part matches what is more than text within a line. Its groups are a link's label and URL, and a mark.
	part  = regexp.MustCompile(spanPattern + "|" + linkPattern + "|" + urlPattern + "|" + markPattern)
	inURL = strings.NewReplacer("(", "%28", ")", "%29", " ", "%20")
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
	return outside(verbatim, text, change)
}

// outside applies change to the parts of text that pattern does not match.
func outside(pattern *regexp.Regexp, text string, change func(string) string) string {
	var b strings.Builder
	end := 0
	for _, code := range pattern.FindAllStringIndex(text, -1) {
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
	return m.Attributes.NameFile(Strip(m.Body))
}

// Strip removes the markup of a text, except for code and strikethrough. A link becomes "label <URL>".
func Strip(text string) string {
	return outside(codeBlock, text, func(text string) string {
		var b strings.Builder
		for line := range strings.Lines(text) {
			line, isQuote := strings.CutPrefix(line, ">")
			if isQuote {
				b.WriteString(">")
			}
			b.WriteString(unmark(line, maxDepth))
		}
		return b.String()
	})
}

// maxDepth limits how deeply emphasis nests. Each level reads its text again.
const maxDepth = 8

// unmark removes the marks of bold and italic text from one line, and writes its links as "label <URL>".
func unmark(line string, depth int) string {
	var b strings.Builder
	at := 0
	for depth > 0 {
		rest := line[at:]
		match := part.FindStringSubmatchIndex(rest)
		if match == nil {
			break
		}
		start, end := at+match[0], at+match[1]
		plain := line[start:end]
		switch isLink, isMark := match[2] >= 0, match[6] >= 0; {
		case isLink:
			plain = string(part.ExpandString(nil, "$1 <$2>", rest, match))
		case isMark:
			mark := line[start:end]
			if inner, ok := emphasized(line[:start], mark, line[end:]); ok {
				end += len(inner) + len(mark)
				plain = unmark(inner, depth-1)
				if mark == "~" { // without its marks, struck text would say the opposite
					plain = mark + plain + mark
				}
			}
		}
		b.WriteString(line[at:start] + plain)
		at = end
	}
	return b.String() + line[at:]
}

// emphasized returns the text that a mark encloses, given the line before and after the mark. Marks
// count only at the borders of words, so "rm *.tmp *.log" and __init__ have no emphasis.
func emphasized(before, mark, after string) (inner string, ok bool) {
	const opensAfter, closesBefore = `(["'`, `.,;:!?)]"'`
	if !endsAtBorder(before, opensAfter) || startsAtBorder(after, "./") || strings.HasPrefix(after, mark) {
		return "", false
	}
	for end := 0; end < len(after); {
		end += unitLen(after[end:])
		inner = after[:end]
		rest, atMark := strings.CutPrefix(after[end:], mark)
		switch {
		case !atMark:
		case endsAtBorder(inner, opensAfter): // other emphasis may begin here
			return "", false
		case !endsAtBorder(inner, "/") && !strings.HasSuffix(inner, mark) && startsAtBorder(rest, closesBefore):
			return inner, true
		}
	}
	return "", false
}

// unitLen returns the length of the code span that text begins with, or else 1. A backtick that begins
// no code span takes up the whole text, because emphasis cannot contain it.
func unitLen(text string) int {
	if text[0] != '`' {
		return 1
	}
	if n := strings.IndexByte(text[1:], '`'); n > 0 {
		return n + len("``")
	}
	return len(text)
}

// startsAtBorder reports whether text is empty, or starts with a space or with one of others.
func startsAtBorder(text, others string) bool {
	r, _ := utf8.DecodeRuneInString(text)
	return text == "" || unicode.IsSpace(r) || strings.ContainsRune(others, r)
}

// endsAtBorder reports whether text is empty, or ends with a space or with one of others.
func endsAtBorder(text, others string) bool {
	r, _ := utf8.DecodeLastRuneInString(text)
	return text == "" || unicode.IsSpace(r) || strings.ContainsRune(others, r)
}
