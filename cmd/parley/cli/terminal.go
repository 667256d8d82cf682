package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/parley-chat/parley/api/parley"
)

// IsTerminal reports whether stream, a reader or writer, is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Confirm asks a question, and returns an error unless the answer is yes.
func Confirm(stdin io.Reader, stderr io.Writer, question string) error {
	fmt.Fprintf(stderr, "%s [y/N] ", question)
	var answer string
	_, _ = fmt.Fscanln(stdin, &answer) // no answer means no
	if !strings.HasPrefix(strings.ToLower(answer), "y") {
		return errors.New("nothing was changed")
	}
	return nil
}

// SecretPrompt returns a function that prints a prompt and reads a secret without echo. It returns
// nil if stdin is not a terminal.
func SecretPrompt(stdin io.Reader, stderr io.Writer) func(prompt string) (parley.Secret, error) {
	if !IsTerminal(stdin) {
		return nil
	}
	return func(prompt string) (parley.Secret, error) {
		fmt.Fprint(stderr, prompt)
		b, err := term.ReadPassword(int(stdin.(*os.File).Fd()))
		fmt.Fprintln(stderr)
		return parley.Secret(b), err
	}
}
