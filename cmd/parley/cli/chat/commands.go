// Package chat implements the commands for chat users and bots: the interactive 'parley chat', and
// one-shot commands such as send, listen, history and room. They all reach the cluster through
// package client.
package chat

import (
	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// Commands returns the top-level commands of this package.
func Commands(a *cli.App) []*cobra.Command {
	return []*cobra.Command{
		newChatCmd(a), newSendCmd(a), newListenCmd(a), newHistoryCmd(a), newSearchCmd(a), newEditCmd(a),
		newFileCmd(a), newConfirmCmd(a), newReportCmd(a), newAlertsCmd(a), newRoomCmd(a), newNotifyCmd(a),
		newCreateCmd(a), newDeleteCmd(a), newListCmd(a), newPasswdCmd(a), newTokenCmd(a),
	}
}
