package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func newStatusCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var socket string
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the nodes, the leader, and warnings",
		Long: `Status shows the nodes of the cluster, as one of them sees it. If no node leads, there
is no quorum, and the exit status is 3. On the machine of a node, root needs no login.

BINARY is the version of the binary that a node runs. VERSION is that of the cluster's
state. "1 of 2" means that the binary also supports version 2, see 'parley admin upgrade'.

The round trips between the nodes follow the table. If another node would be a much better
leader, a line of advice says so.

Warnings say what needs attention, the worst first, and what to do. They are on stderr. With
--json, they are under "warnings".`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := getStatus(cmd, q, socket)
			if err != nil {
				return err
			}
			if q.JSON {
				err = cli.PrintJSON(q.Stdout, status)
			} else {
				for _, w := range status.Warnings {
					fmt.Fprintf(q.Stderr, "warning: %s\n", cli.Escape(w))
				}
				err = cli.PrintStatus(q.Stdout, status)
			}
			return errors.Join(err, cli.CheckQuorum(status.Members))
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().StringVar(&socket, "admin-socket", "", "ask the node at this admin `socket`, unless --servers or a login is given")
	return cmd
}

// getStatus asks the node of this machine if the settings name one, because that needs no login, no DNS
// and no certificate. Otherwise, it asks the cluster as a client.
func getStatus(cmd *cobra.Command, q *cli.ClientCmd, socket string) (status adminapi.ClusterStatus, err error) {
	if hasLogin := q.RequireUser() == nil; socket != "" && !hasLogin && !cli.IsExplicit(cmd, "servers") {
		status, err = cli.AwaitLeader(cmd.Context(), adminapi.Client{Socket: socket, Timeout: q.Timeout}.Status)
		return status, q.ReportJSON(q.JSON, err)
	}
	anyNode := func(cfg *client.Config) { cfg.Any = true } // there may be no leader
	err = q.Run(cmd, anyNode, func(ctx context.Context, c *client.Client, _ cli.Session) (err error) {
		status, err = cli.AwaitLeader(ctx, cli.StatusOf(c))
		return err
	})
	if parley.CodeOf(err) == parley.CodeUnauthenticated {
		err = fmt.Errorf("%w; on the machine of a node, 'parley admin status' needs no login", err)
	}
	return status, err
}
