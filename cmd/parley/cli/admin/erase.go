package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func (r *adminCmd) eraseCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "erase USER",
		Short: "Erase the texts of all messages that a user has written",
		Long: `Erase deletes all messages, edits and reactions that were sent under a name: in rooms,
in mailboxes, and in the direct message histories of others. Readers still see the name and the
time. The user may have been deleted. On a terminal, the command asks first.

The user stays: see 'parley admin disable' and 'parley admin delete'. The nodes' disks have the
texts until 'parley admin compact' has run, and older backups keep them.
If the command is interrupted, run it again.`,
		Args: cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return r.ReportJSON(r.json, r.erase(cmd.Context(), args[0]))
		},
	}
}

func (r *adminCmd) erase(ctx context.Context, user string) error {
	if cli.IsTerminal(r.Stdin) {
		if err := cli.Confirm(r.Stdin, r.Stderr, "Erase all that "+cli.Escape(user)+" has written, for good?"); err != nil {
			return err
		}
	}
	var all adminapi.Erased
	progress := time.Tick(2 * time.Second)
	for more := true; more; more = all.Next != 0 {
		step, err := adminapi.EraseMessages.Call(ctx, r.client(), adminapi.EraseRequest{User: user, From: all.Next})
		if err != nil {
			if all.Next != 0 {
				err = fmt.Errorf("erased messages: %d; run the command again for the others: %w", all.Messages, err)
			}
			return err
		}
		all.Messages += step.Messages
		all.Bytes += step.Bytes
		all.Next = step.Next
		select {
		case <-progress:
			fmt.Fprintf(r.Stderr, "erased messages so far: %d\n", all.Messages)
		default:
		}
	}
	if all.Messages == 0 {
		if err := r.checkErasedName(ctx, user); err != nil {
			return err
		}
	}
	return r.printRestriction(ctx, all, func() error {
		_, err := fmt.Fprintf(r.Stdout, "erased messages of %s: %d, with %d bytes; older backups still have the texts\n"+
			"to remove them from the nodes' disks too, run 'parley admin compact'\n",
			cli.Escape(user), all.Messages, all.Bytes)
		return err
	})
}

// checkErasedName returns an error if no user has a name under which nothing was erased. It is probably mistyped.
func (r *adminCmd) checkErasedName(ctx context.Context, user string) error {
	_, err := adminapi.ListTokens.Call(ctx, r.client(), adminapi.UserName{User: user})
	if parley.CodeOf(err) == parley.CodeNoSuchUser {
		return parley.Errorf(parley.CodeNoSuchUser, "nothing was erased: nobody has the name %q, and no text is left under it", user)
	}
	return err
}
