package web

import (
	"bytes"
	"regexp"
)

// verbatim matches what must not be changed: a quoted string, or the rest of a line after a backtick or a slash. Only
// a parser could tell where a template or a regular expression ends. All patterns in this file rely on the web client
// having no string whose text spans lines.
const verbatim = `'(?:\\.|[^'\\\n])*'|"(?:\\.|[^"\\\n])*"|[\x60/].*`

var (
	ownLineComment    = regexp.MustCompile(`(?m)^ *(//.*|/\*([^*]|\*+[^*/])*\*+/)$`)
	commentAfterCode  = regexp.MustCompile(` +//.*| +/\*.*?\*/|(?P<keep>` + verbatim + `)`)
	indentation       = regexp.MustCompile(`(?m)^ +`)
	spacedPunctuation = regexp.MustCompile(` *(?P<punctuation>=>|!=|[=,;:?|&(){}]) *|(?P<keep>` + verbatim + `)`)
)

// minify removes the indentation and most comments from JavaScript or CSS. Together, they are a quarter of the
// compressed size. The lines keep their numbers.
func minify(source []byte) []byte {
	source = ownLineComment.ReplaceAllFunc(source, onlyNewlines)
	source = commentAfterCode.ReplaceAll(source, []byte("${keep}"))
	return indentation.ReplaceAll(source, nil)
}

// minifyScript is like [minify], but also removes most spaces around punctuation. In CSS, those can have a meaning.
func minifyScript(source []byte) []byte {
	return spacedPunctuation.ReplaceAll(minify(source), []byte("${punctuation}${keep}"))
}

func onlyNewlines(text []byte) []byte {
	return bytes.Repeat([]byte("\n"), bytes.Count(text, []byte("\n")))
}
