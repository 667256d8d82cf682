package admin

import (
	"cmp"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func (r *adminCmd) inviteCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "invite",
		Short: "Create, list and revoke invitations",
		Args:  cli.OnlySubcommands,
		RunE:  cli.ShowHelp,
	}
	cmd.AddCommand(r.inviteAddCmd(), r.inviteListCmd(), &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke an invitation",
		Args:  cli.ExactArgs("the invitation's id"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runAction(cmd, r, adminapi.RevokeInvite, adminapi.InviteID{ID: args[0]}, r.showRevoked)
		},
	})
	return cmd
}

func (r *adminCmd) inviteAddCmd() *cobra.Command {
	var a adminapi.InviteRequest
	cmd := &cobra.Command{
		Use:   "add",
		Short: "Create an invitation and print its link, once",
		Long: `Add creates an invitation, and prints a link to the web client. Other clients take the whole
link, or the code after '#invite='.

With --admin, the new user is an administrator and owns #lobby. Such an invitation has one use,
and replaces an unused one.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runAction(cmd, r, adminapi.AddInvite, a, func(i adminapi.Invite) error { return r.printLink(i.Link, i.Expires) })
		},
	}
	cmd.Flags().Uint32Var(&a.Uses, "uses", 1, "`number` of users that can be created with it")
	cmd.Flags().StringVar(&a.Expires, "expires", "7d", "`duration` after which it expires, such as 12h; 0 for never")
	cmd.Flags().BoolVar(&a.Admin, "admin", false, "make its user an administrator")
	return cmd
}

func (r *adminCmd) inviteListCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the invitations that can still be used",
		Args:  cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runAction(cmd, r, adminapi.ListInvites, adminapi.None{}, func(res adminapi.Invites) error {
				w := tabwriter.NewWriter(r.Stdout, 0, 0, 2, ' ', 0)
				for _, i := range res.Invites {
					origin := "by " + cmp.Or(cli.Escape(i.Creator), "root on a node")
					if i.Admin {
						origin += ", makes an administrator"
					}
					fmt.Fprintf(w, "%s\t%d left\t%s\t%s\n", i.ID, i.Uses, describeExpiry(i.Expires), origin)
				}
				return w.Flush()
			})
		},
	}
}

func (r *adminCmd) resetCmd() *cobra.Command {
	var expires string
	cmd := &cobra.Command{
		Use:   "reset USER",
		Short: "Create a link with which a user sets a new password, and print it, once",
		Long: `Reset creates a link to the web client, with which a user sets a new password. It works once,
and replaces the user's previous link. When it is used, the user's devices are notified. Then
they are removed, and all logins and tokens of the user end, and so does an SSO identity that
was linked with a password. The user's webhooks remain, and the command lists them.

There are no reset links for administrators: use 'parley admin passwd'.`,
		Args: cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request := adminapi.ResetRequest{User: args[0], Expires: expires}
			return runAction(cmd, r, adminapi.AddReset, request, r.showReset)
		},
	}
	cmd.Flags().StringVar(&expires, "expires", "1d", "`duration` after which it expires, such as 12h; at most 7d")
	return cmd
}

func (r *adminCmd) showReset(res adminapi.Reset) error {
	if err := r.printLink(res.Link, res.Expires); err != nil || len(res.Webhooks) == 0 {
		return err
	}
	fmt.Fprintln(r.Stderr, "webhooks that stay valid; after a theft, revoke them with 'parley admin revoke USER ID':")
	return cli.PrintTokens(r.Stderr, res.Webhooks)
}

// printLink prints a link alone on stdout, so that scripts can take it, and its expiry on stderr.
func (r *adminCmd) printLink(link string, expires time.Time) error {
	if _, err := fmt.Fprintln(r.Stdout, cli.Escape(link)); err != nil {
		return err
	}
	fmt.Fprintln(r.Stderr, "the link", describeExpiry(expires))
	return nil
}

func describeExpiry(t time.Time) string {
	if t.IsZero() {
		return "never expires"
	}
	return "expires " + t.Local().Format(time.DateTime)
}
