// Package cluster implements the commands that set up, run and inspect nodes: init, join, serve, dev,
// status and health, and restore, recover and log, which work on the data directory of a stopped node.
package cluster

import (
	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// Commands returns the top-level commands of this package.
func Commands(a *cli.App) []*cobra.Command {
	node := new(settings) // init and join read the config file as serve does
	return []*cobra.Command{
		newDevCmd(a), newInitCmd(a, node), newJoinCmd(a, node), newServeCmd(a, node), newStatusCmd(a), newHealthCmd(a),
		newRestoreCmd(a), newRecoverCmd(a), newLogCmd(a),
	}
}
