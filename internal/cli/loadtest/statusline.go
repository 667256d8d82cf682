package loadtest

import (
	"fmt"
	"os"

	"github.com/parley-chat/parley/internal/cli"
)

// statusLine shows a command's progress on the last line of a terminal, overwriting it in place. A
// nil *statusLine, used when there is no terminal, shows nothing.
type statusLine struct{ out *os.File }

func newStatusLine(stream any) *statusLine {
	if !cli.IsTerminal(stream) || os.Getenv("TERM") == "dumb" {
		return nil
	}
	return &statusLine{out: stream.(*os.File)}
}

// set replaces the text of the status line.
func (l *statusLine) set(text string) {
	if l != nil {
		fmt.Fprint(l.out, "\r"+text+"\x1b[K")
	}
}

// clear erases the status line, so that ordinary output can be printed in its place.
func (l *statusLine) clear() { l.set("") }
