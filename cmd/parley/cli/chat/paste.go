package chat

import (
	"bufio"
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"
)

// In bracketed paste mode, a terminal sends these escape sequences before and after pasted text.
const pasteBegin, pasteEnd = "\x1b[200~", "\x1b[201~"

// maxTyped is the line length, in characters, at which term.Terminal starts to drop input silently.
const maxTyped = 4096

// shortPaste is the size in bytes from which a paste always gets a placeholder.
const shortPaste = maxTyped / 2

// fitsLineEditor reports whether the line editor can show pasted text as it is.
func fitsLineEditor(text string) bool {
	return len(text) < shortPaste && !strings.ContainsAny(text, "\n\t")
}

// pasteFilter filters terminal input on its way to the line editor, which handles only one short
// line. It replaces a long or multi-line paste by a placeholder such as "[paste 1: 900 bytes]", and
// expand later restores the text. Without it, each line of a pasted log would become a separate
// message or command. It is not safe for concurrent use.
type pasteFilter struct {
	keys           *bufio.Reader
	inConversation bool // if false, a short paste is passed on, and its lines run as commands
	out            bytes.Buffer
	replacements   []string // alternating placeholders and their texts, for strings.NewReplacer
}

func (p *pasteFilter) Read(b []byte) (int, error) {
	for p.out.Len() == 0 {
		key, err := p.keys.ReadByte()
		if err != nil {
			return 0, err
		}
		if key != pasteBegin[0] || !p.skip(pasteBegin[1:]) {
			p.out.WriteByte(key)
			break
		}
		var text []byte
		for !bytes.HasSuffix(text, []byte(pasteEnd)) {
			part, err := p.keys.ReadBytes('~')
			if err != nil {
				return 0, err
			}
			text = append(text, part...)
		}
		pasted := strings.NewReplacer("\r\n", "\n", "\r", "\n", pasteEnd, "").Replace(string(text))
		p.out.WriteString(p.label(pasted))
	}
	return p.out.Read(b)
}

// skip consumes keys if the input continues with them, and reports whether it did. It peeks one
// byte at a time, so it never blocks once the input has differed.
func (p *pasteFilter) skip(keys string) bool {
	for i := range len(keys) {
		if next, err := p.keys.Peek(i + 1); err != nil || next[i] != keys[i] {
			return false
		}
	}
	_, err := p.keys.Discard(len(keys))
	return err == nil
}

// label returns the input to give the line editor for pasted text: the text itself if the editor
// can handle it, otherwise a new placeholder.
func (p *pasteFilter) label(text string) string {
	if fitsLineEditor(text) || !p.inConversation && len(text) < shortPaste {
		return strings.NewReplacer("\n", "\r", "\t", " ").Replace(text)
	}
	label := fmt.Sprintf("[paste %d: %d bytes]", len(p.replacements)/2+1, len(text))
	p.replacements = append(p.replacements, label, text)
	return label
}

// expand replaces the paste placeholders in line by their texts. It fails if the line is so long
// that the line editor may have dropped input.
func (p *pasteFilter) expand(line string) (string, error) {
	if utf8.RuneCountInString(line) >= maxTyped {
		return "", fmt.Errorf("a typed line can have %d characters: give a longer text to 'parley send'", maxTyped-1)
	}
	return strings.NewReplacer(p.replacements...).Replace(line), nil
}
