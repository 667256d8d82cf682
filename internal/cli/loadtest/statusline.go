package loadtest

import (
	"fmt"
	"os"

	"github.com/parley-chat/parley/internal/cli"
)

// statusLine is the last line of a terminal, which shows the progress of a command.
// nil means that there is no terminal: nothing is shown.
type statusLine struct{ out *os.File }

func newStatusLine(stream any) *statusLine {
	if !cli.IsTerminal(stream) || os.Getenv("TERM") == "dumb" {
		return nil
	}
	return &statusLine{out: stream.(*os.File)}
}

// set replaces the text.
func (l *statusLine) set(text string) {
	if l != nil {
		fmt.Fprint(l.out, "\r"+text+"\x1b[K")
	}
}

// clear removes the text, so that another one can be printed.
func (l *statusLine) clear() { l.set("") }
