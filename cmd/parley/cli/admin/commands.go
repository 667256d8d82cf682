// Package admin implements the commands for administrators. 'parley admin' and 'parley member' call
// a node's admin API; 'parley backup' works on local files.
package admin

import (
	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// Commands returns the top-level commands of this package.
func Commands(a *cli.App) []*cobra.Command {
	return []*cobra.Command{
		newAdminCmd(a), newMemberCmd(a), newBackupCmd(a),
	}
}
