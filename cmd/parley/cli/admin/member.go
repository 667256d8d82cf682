package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func newMemberCmd(a *cli.App) *cobra.Command {
	r := &adminCmd{App: a}
	cmd := &cobra.Command{
		Use:   "member",
		Short: "List, add and remove the nodes of a cluster",
		Long:  `Member lists, adds and removes the nodes of a cluster. The flags are those of 'parley admin'.`,
		Args:  cli.OnlySubcommands,
		RunE:  cli.ShowHelp,
	}
	r.addFlags(cmd)
	cmd.AddCommand(
		&cobra.Command{
			Use:   "list",
			Short: "List the members",
			Args:  cli.ExactArgs(),
			RunE: func(cmd *cobra.Command, _ []string) error {
				return runAction(cmd, r, adminapi.GetStatus, adminapi.None{}, r.showStatus)
			},
		},
		&cobra.Command{
			Use:   "add NODE",
			Short: "Print the command with which a new machine joins",
			Long: `Add makes a token for a new node, and prints the command to run on its machine. The token
works for a day, and for one machine. Whoever has it can join and read all data, so keep it
secret. Adding the same name again replaces the token.

The new node gets its vote when it has all data and all other nodes have stored its key.
So remove a dead node first.`,
			Args: cli.ExactArgs("a name for the new node, such as n4"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runAction(cmd, r, adminapi.AddMember, adminapi.NodeName{Node: args[0]}, r.showToken)
			},
		},
		&cobra.Command{
			Use:   "remove NODE",
			Short: "Remove a member permanently",
			Long: `Remove removes a node from the cluster, permanently. The node may be running, dead or stolen.
The command is refused unless a majority of the remaining voters is reachable.

The cluster never trusts the node's key again, deletes all unused join tokens, and replaces
its secrets. All logins by ticket end, and so do the invitations and reset links that were made
at that node. The name can join again, with an empty data directory.

After a theft, 'parley admin revoke --since TIME' is the second step.`,
			Args: cli.ExactArgs("the member's name"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runAction(cmd, r, adminapi.RemoveMember, adminapi.NodeName{Node: args[0]}, r.showRemoval)
			},
		},
	)
	return cmd
}

func (r *adminCmd) showToken(t adminapi.JoinToken) error {
	fmt.Fprintf(r.Stderr, "Run this as root on the machine of %s, before %s UTC:\n",
		cli.Escape(t.Node), t.Expires.UTC().Format(time.DateTime))
	_, err := fmt.Fprintf(r.Stdout, "parley join %s\n", cli.Escape(t.Token))
	return err
}

// stolenAdvice is what is left to do after the removal of a stolen node, whose name is its argument.
const stolenAdvice = `All logins by ticket have ended, and so have the invitations and reset links that were made at %[1]s.
Stop %[1]s and delete its data. If its machine was stolen:
  - Check the remaining nodes, and the roles in 'parley admin users'. The thief may have added his own.
  - Then run 'parley admin revoke --since TIME', with a time before the theft, and again with --yes.
    Until you do, the thief keeps the passwords, tokens and devices that he has made.
  - Delete the DNS records that point to %[1]s.
  - Discard the join commands that were not used yet. They lead to %[1]s, which knows their tokens.
  - Replace and revoke a certificate that you have uploaded or given with --client-cert.
  - If the nodes have a --join-secret, change it on all of them. With it, the thief can join again.
  - With single sign-on, get a new client secret from the provider, and set it.
  - The thief still has all messages and files up to now, the password hashes, the URLs of
    devices, and the key for Web Push. Tell the users to change their passwords, and their URLs
    for ntfy and Gotify.
`

// unawareAdvice has the removed node and the nodes that have not stored its removal as arguments.
const unawareAdvice = `warning: the removal is not stored on %[2]s. Such a node still trusts %[1]s, and a thief could
take over the cluster through it. If %[1]s was stolen, remove that node too, or block its peer port
for the thief until 'parley status' shows that it has caught up.
`

func (r *adminCmd) showRemoval(removal adminapi.Removal) error {
	name := cli.Escape(removal.Removed)
	_, err := fmt.Fprintf(r.Stdout, "removed %s\nremaining nodes: %s\n", name, cli.Escape(strings.Join(removal.Remaining, ", ")))
	fmt.Fprintf(r.Stderr, stolenAdvice, name)
	if len(removal.Unaware) > 0 {
		fmt.Fprintf(r.Stderr, unawareAdvice, name, cli.Escape(strings.Join(removal.Unaware, ", ")))
	}
	return err
}
