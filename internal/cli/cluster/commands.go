// Package cluster implements the commands that run and inspect nodes: serve, dev, status and health,
// and restore, recover and log, which work on the data directory of a stopped node.
package cluster

import (
	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/internal/cli"
)

// Commands returns the top-level commands of this package.
func Commands(a *cli.App) []*cobra.Command {
	return []*cobra.Command{
		newDevCmd(a), newServeCmd(a), newStatusCmd(a), newHealthCmd(a),
		newRestoreCmd(a), newRecoverCmd(a), newLogCmd(a),
	}
}
