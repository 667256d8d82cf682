package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// adminCmd holds the flags of 'parley admin' and 'parley member'.
type adminCmd struct {
	*cli.App
	socket  string
	timeout time.Duration
	json    bool
}

func (r *adminCmd) addFlags(cmd *cobra.Command) {
	f := cmd.PersistentFlags()
	f.StringVar(&r.socket, "admin-socket", "parley-data/n1/"+adminapi.SocketName,
		"admin `socket` in the data directory of the node")
	f.DurationVar(&r.timeout, "timeout", adminapi.Timeout, cli.TimeoutUsage)
	f.BoolVar(&r.json, "json", false, "print one JSON object")
}

// client returns the client for the node that the flags name.
func (r *adminCmd) client() adminapi.Client {
	return adminapi.Client{Socket: r.socket, Timeout: r.timeout, Warn: r.Warn}
}

// runAction runs an action and prints its result, as JSON or with show.
func runAction[Request, Result any](
	cmd *cobra.Command, r *adminCmd, action adminapi.Action[Request, Result], request Request, show func(Result) error,
) error {
	result, err := action.Call(cmd.Context(), r.client(), request)
	switch {
	case err != nil:
		return r.ReportJSON(r.json, err)
	case r.json:
		return cli.PrintJSON(r.Stdout, result)
	}
	return show(result)
}

// printValue prints a line with one value, which it escapes.
func (r *adminCmd) printValue(format, value string) error {
	_, err := fmt.Fprintf(r.Stdout, format+"\n", cli.Escape(value))
	return err
}

// showUser returns a show function for runAction that prints the user's name with format.
func (r *adminCmd) showUser(format string) func(adminapi.UserName) error {
	return func(res adminapi.UserName) error { return r.printValue(format, res.User) }
}

func (r *adminCmd) showRevoked(res adminapi.Revoked) error {
	return r.printValue("revoked %s", res.Revoked)
}

func newAdminCmd(a *cli.App) *cobra.Command {
	r := &adminCmd{App: a}
	cmd := &cobra.Command{
		Use:   "admin",
		Short: "Administer a node and its cluster",
		Long: `Admin runs administrative commands on a node. It uses the Unix socket in the data
directory, which only root and the node's user can open. From another machine, use ssh.
The node logs who did what.`,
		Args: cli.OnlySubcommands,
		RunE: cli.ShowHelp,
	}
	r.addFlags(cmd)
	cmd.AddCommand(
		&cobra.Command{
			Use:   "status",
			Short: "Show the node and its cluster",
			Args:  cli.ExactArgs(),
			RunE: func(cmd *cobra.Command, _ []string) error {
				return runAction(cmd, r, adminapi.GetStatus, adminapi.None{}, r.showStatus)
			},
		},
		&cobra.Command{
			Use:   "transfer [NODE]",
			Short: "Transfer leadership to a node, or to the best one",
			Args:  cli.MaxArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runAction(cmd, r, adminapi.TransferLeadership, adminapi.NodeName{Node: strings.Join(args, "")}, func(res adminapi.Leader) error {
					return r.printValue("leader %s", res.Leader)
				})
			},
		},
		&cobra.Command{
			Use:   "upgrade",
			Short: "Enable the features of a new binary now, instead of after an hour",
			Long: `Upgrade raises the version of the cluster's state to the newest one that the binaries of
all nodes support. After that, no node can go back to an older binary. Without this command, the
cluster upgrades itself when all nodes have run the new binary for an hour.`,
			Args: cli.ExactArgs(),
			RunE: func(cmd *cobra.Command, _ []string) error {
				return runAction(cmd, r, adminapi.Upgrade, adminapi.None{}, func(res adminapi.StateVersion) error {
					_, err := fmt.Fprintf(r.Stdout, "version %d\n", res.Version)
					return err
				})
			},
		},
	)
	cmd.AddCommand(r.backupCmd(), r.compactCmd(), r.drainCmd(), r.certificateCmd())
	cmd.AddCommand(r.userCmds()...)
	cmd.AddCommand(r.ssoCmd(), r.linkCmd(), r.unlinkCmd(), r.syncCmd())
	return cmd
}

func (r *adminCmd) drainCmd() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "drain",
		Short: "Move clients and leadership away from the node until its next start",
		Long: `Drain prepares a node for shutdown. Clients move to other nodes, and another node leads.
The command is refused if the other nodes would have no majority without this one.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runAction(cmd, r, adminapi.Drain, adminapi.DrainRequest{Force: force}, func(res adminapi.Drained) error {
				return r.printValue("drained %s", res.Drained)
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "drain the node even if the others have no majority")
	return cmd
}

func (r *adminCmd) showStatus(s adminapi.NodeStatus) error {
	drained := ""
	if s.Drained {
		drained = ", drained"
	}
	fmt.Fprintf(r.Stdout, "node %s, version %s%s\n", cli.Escape(s.Node), cli.Escape(s.Version), drained)
	for _, w := range s.Warnings {
		r.Warn(w)
	}
	return cli.PrintStatus(r.Stdout, s.ClusterStatus)
}
