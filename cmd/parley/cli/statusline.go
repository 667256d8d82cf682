package cli

import (
	"fmt"
	"os"
)

// StatusLine shows a command's progress on the last line of a terminal, overwriting it in place. A
// nil *StatusLine, used when there is no terminal, shows nothing.
type StatusLine struct{ out *os.File }

// NewStatusLine returns a status line on stream, or nil if that is no terminal.
func NewStatusLine(stream any) *StatusLine {
	if !IsTerminal(stream) || os.Getenv("TERM") == "dumb" {
		return nil
	}
	return &StatusLine{out: stream.(*os.File)}
}

// Set replaces the text of the status line.
func (l *StatusLine) Set(text string) {
	if l != nil {
		fmt.Fprint(l.out, "\r"+text+"\x1b[K")
	}
}

// Clear erases the status line, so that ordinary output can be printed in its place.
func (l *StatusLine) Clear() { l.Set("") }
