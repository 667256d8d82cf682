package name

import (
	"iter"
	"strings"
	"unicode"
)

// This file finds the parts of a text that can have mentions: those that the web client shows neither
// as code, nor as a quote, nor as a link. Its rules are those of parse and isLog in
// web/lib/markup.js. The leader scans texts of up to 1 MiB with them, for which package
// regexp is too slow.

const (
	fence       = "```"
	minLogLines = 11
)

// prose yields the runs of ordinary text, and whether each begins its line. No run spans lines.
func prose(text string) iter.Seq2[string, bool] {
	return func(yield func(run string, beginsLine bool) bool) {
		for text != "" {
			var part string
			part, text = cutCodeBlock(text)
			for line := range strings.Lines(part) {
				if isQuote(line) {
					continue
				}
				for beginsLine := true; line != ""; beginsLine = false {
					var run string
					run, line = cutCodeOrLink(line)
					if !yield(run, beginsLine) {
						return
					}
				}
			}
		}
	}
}

// cutCodeBlock returns the text before and after the first code block, or text and "" if it has none.
func cutCodeBlock(text string) (before, after string) {
	before, rest, _ := strings.Cut(text, fence)
	_, after, closed := strings.Cut(rest, fence)
	if !closed {
		return text, ""
	}
	return before, after
}

// cutCodeOrLink returns the text before and after the first code span or link of a line, or line and
// "" if it has none.
func cutCodeOrLink(line string) (before, after string) {
	for i := range len(line) {
		n := 0
		switch line[i] {
		case '`':
			n = codeSpanLen(line[i:])
		case '[':
			n = labeledLinkLen(line[i:])
		case '<':
			n = slackLinkLen(line[i:])
		case 'h':
			if isURL(line[i:]) && (i == 0 || !isWordByte(line[i-1])) {
				n = lenUntil(line[i:], `<>"`)
			}
		}
		if n > 0 {
			return line[:i], line[i+n:]
		}
	}
	return line, ""
}

// codeSpanLen returns the length of the code span that begins with the backtick s[0], or 0.
func codeSpanLen(s string) int {
	if n := strings.IndexByte(s[1:], '`'); n > 0 {
		return n + len("``")
	}
	return 0
}

// labeledLinkLen returns the length of the "[label](URL)" that begins with the bracket s[0], or 0. A
// label can contain one level of brackets.
func labeledLinkLen(s string) int {
	end := 1
	for depth := 1; depth > 0; end++ {
		switch {
		case end == len(s) || depth > 2:
			return 0
		case s[end] == '[':
			depth++
		case s[end] == ']':
			depth--
		}
	}
	target, ok := strings.CutPrefix(s[end:], "(")
	if !ok || !isURL(target) && !strings.HasPrefix(target, "mailto:") {
		return 0
	}
	n := lenUntil(target, "()")
	if !strings.HasPrefix(target[n:], ")") {
		return 0
	}
	return end + n + len("()")
}

// slackLinkLen returns the length of the "<URL|label>" that begins with the angle bracket s[0], or 0.
func slackLinkLen(s string) int {
	if !isURL(s[1:]) {
		return 0
	}
	bar := 1 + lenUntil(s[1:], "<>|")
	end := bar + strings.IndexAny(s[bar:], "<>")
	if end <= bar+1 || s[bar] != '|' || s[end] != '>' {
		return 0
	}
	return end + 1
}

func isURL(s string) bool { return strings.HasPrefix(s, "https://") || strings.HasPrefix(s, "http://") }

// lenUntil returns the length of s up to its first space, or its first character out of stops.
func lenUntil(s, stops string) int {
	n := strings.IndexFunc(s, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(stops, r) })
	if n < 0 {
		return len(s)
	}
	return n
}

// isWordByte reports whether \w matches c in a regular expression.
func isWordByte(c byte) bool {
	return c == '_' || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

func isQuote(line string) bool {
	return strings.HasPrefix(line, ">") && !strings.HasPrefix(line, ">>") && !strings.HasPrefix(line, ">=")
}

// isListItem reports whether a line begins with a bullet or a number, after at most 8 spaces.
func isListItem(line string) bool {
	item := strings.TrimLeft(line, " ")
	marker, _, ok := strings.Cut(item, " ")
	if !ok || len(line)-len(item) > 8 {
		return false
	}
	if number, ok := strings.CutSuffix(marker, "."); ok {
		return number != "" && len(number) <= 3 && strings.Trim(number, "0123456789") == ""
	}
	return marker == "-" || marker == "*" || marker == "•"
}

// beginsBold reports whether a line begins with one or two asterisks and a word.
func beginsBold(line string) bool {
	rest, ok := strings.CutPrefix(line, "*")
	rest = strings.TrimPrefix(rest, "*")
	return ok && rest != "" && isWordByte(rest[0])
}

// isLog reports whether a text is the output of a program: it has many lines, and hardly any markup.
// The web client shows all of it as code. A person who pastes a log below "@ann look" must reach Ann, so
// that is no log.
func isLog(text string) bool {
	text = strings.TrimSpace(text)
	lines := 1 + strings.Count(text, "\n")
	if lines < minLogLines || strings.Contains(text, fence) || strings.Contains(text, "](http") {
		return false
	}
	first, _, _ := strings.Cut(text, "\n")
	if strings.Contains(" "+first, " @") || strings.Contains(" "+first, " ＠") {
		return false
	}
	written := 0 // lines that suggest a human author
	for line := range strings.Lines(text) {
		switch {
		case beginsBold(line):
			return false
		case line == "\n" || isQuote(line) || isListItem(line):
			written++
		}
	}
	return 4*written < lines
}
