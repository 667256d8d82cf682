// Package loadtest implements the flags and reports of 'parley bench' and 'parley chaos'. The load
// generators themselves are in test/lab.
package loadtest

import (
	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// Commands returns the top-level commands of this package.
func Commands(a *cli.App) []*cobra.Command {
	return []*cobra.Command{
		newChaosCmd(a), newBenchCmd(a),
	}
}
