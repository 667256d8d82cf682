// Package cli has what all commands of the parley binary share: flags and configuration, exit
// statuses, output that is safe for terminals, and connections to a cluster.
//
// The commands are in the packages below it, and package root assembles them.
package cli

import "io"

// App has the command line and the standard streams, for every command.
type App struct {
	Args           []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}
