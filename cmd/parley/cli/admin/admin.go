package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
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
	f.StringVar(&r.socket, "admin-socket", "parley-data/n1/"+server.AdminSocketName,
		"admin `socket` in the data directory of the node")
	f.DurationVar(&r.timeout, "timeout", server.AdminTimeout, cli.TimeoutUsage)
	f.BoolVar(&r.json, "json", false, "print one JSON object")
}

// client returns the client for the node that the flags name.
func (r *adminCmd) client() cli.AdminClient {
	return cli.AdminClient{Socket: r.socket, Timeout: r.timeout}
}

// call runs an admin action; see [cli.AdminClient.Call].
func (r *adminCmd) call(ctx context.Context, action string, args server.AdminArgs, result any) error {
	return r.client().Call(ctx, action, args, result)
}

// runAction runs an action and prints its result, as JSON or with show.
func runAction[T any](cmd *cobra.Command, r *adminCmd, action string, args server.AdminArgs, show func(T) error) error {
	var result T
	err := r.call(cmd.Context(), action, args, &result)
	switch {
	case err != nil:
		return r.ReportJSON(r.json, err)
	case r.json:
		return cli.PrintJSON(r.Stdout, result)
	}
	return show(result)
}

// printValue returns a show function for runAction. It expects a result with a single string field,
// and prints that field with format.
func (r *adminCmd) printValue(format string) func(map[string]string) error {
	return func(result map[string]string) (err error) {
		for _, value := range result {
			_, err = fmt.Fprintf(r.Stdout, format+"\n", cli.Escape(value))
		}
		return err
	}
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
				return runAction(cmd, r, "status", server.AdminArgs{}, r.showStatus)
			},
		},
		&cobra.Command{
			Use:   "transfer [NODE]",
			Short: "Transfer leadership to a node, or to the best one",
			Args:  cli.MaxArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runAction(cmd, r, "transfer", server.AdminArgs{Node: strings.Join(args, "")}, r.printValue("leader %s"))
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
				return runAction(cmd, r, "upgrade", server.AdminArgs{}, func(res struct {
					Version uint64 `json:"version"`
				}) error {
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
			return runAction(cmd, r, "drain", server.AdminArgs{Force: force}, r.printValue("drained %s"))
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "drain the node even if the others have no majority")
	return cmd
}

func (r *adminCmd) showStatus(s server.AdminStatus) error {
	drained := ""
	if s.Drained {
		drained = ", drained"
	}
	fmt.Fprintf(r.Stdout, "node %s, version %s%s\n", cli.Escape(s.Node), cli.Escape(s.Version), drained)
	for _, w := range s.Warnings {
		fmt.Fprintf(r.Stderr, "warning: %s\n", cli.Escape(w))
	}
	return cli.PrintStatus(r.Stdout, s.ClusterStatus)
}
