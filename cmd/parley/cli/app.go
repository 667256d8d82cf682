// Package cli has what all commands of the parley binary share: flags and configuration, exit
// statuses, output that is safe for terminals, and connections to a cluster.
//
// The commands are in the packages below it, and package root assembles them.
package cli

import (
	"fmt"
	"io"
)

// App holds the command-line arguments and the standard streams. Commands use it instead of package
// os, so that tests can run them in-process.
type App struct {
	Args           []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// Warn prints a warning on standard error. It escapes the text.
func (a *App) Warn(text string) { fmt.Fprintln(a.Stderr, "warning:", Escape(text)) }
