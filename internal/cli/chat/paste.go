package chat

import (
	"bufio"
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"
)

// A terminal sends these around what is pasted.
const pasteBegin, pasteEnd = "\x1b[200~", "\x1b[201~"

// maxTyped is the number of characters from which the line editor drops keys.
const maxTyped = 4096

// pasteFilter stands between the keys and the line editor, which has one short line. It replaces a pasted text by
// a label. Otherwise, each line of a log would be a message or a command. One goroutine uses it.
type pasteFilter struct {
	keys           *bufio.Reader
	inConversation bool // a conversation is open. Otherwise, pasted lines are commands
	out            bytes.Buffer
	replacements   []string // each label, and its text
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
		p.out.WriteString(p.label(strings.NewReplacer("\r\n", "\n", "\r", "\n", pasteEnd, "").Replace(string(text))))
	}
	return p.out.Read(b)
}

// skip reads these keys if they come next. It waits for no key after one that differs.
func (p *pasteFilter) skip(keys string) bool {
	for i := range len(keys) {
		if next, err := p.keys.Peek(i + 1); err != nil || next[i] != keys[i] {
			return false
		}
	}
	_, err := p.keys.Discard(len(keys))
	return err == nil
}

// label returns what the line editor gets for a pasted text.
func (p *pasteFilter) label(text string) string {
	if len(text) < maxTyped/2 && (!p.inConversation || !strings.ContainsAny(text, "\n\t")) {
		return strings.NewReplacer("\n", "\r", "\t", " ").Replace(text)
	}
	label := fmt.Sprintf("[paste %d: %d bytes]", len(p.replacements)/2+1, len(text))
	p.replacements = append(p.replacements, label, text)
	return label
}

// expand returns a line with the pasted texts in place of their labels.
func (p *pasteFilter) expand(line string) (string, error) {
	if utf8.RuneCountInString(line) >= maxTyped {
		return "", fmt.Errorf("a typed line can have %d characters: give a longer text to 'parley send'", maxTyped-1)
	}
	return strings.NewReplacer(p.replacements...).Replace(line), nil
}
