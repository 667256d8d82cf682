package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/server"
)

func newStatusCmd(a *App) *cobra.Command {
	q := &ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the nodes, the leader, and warnings",
		Long: `Status shows the nodes of the cluster, as one of them sees it. If no node leads, there
is no quorum, and the exit status is 3.

PROGRAM is the version of the program that a node runs. VERSION is that of the cluster's
state. "1 of 2" means that this program can do version 2, see 'parley admin upgrade'.

Warnings say what needs attention, the worst first, and what to do. They are on stderr. With
--json, they are under "warnings".`,
		Args: ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			anyNode := func(cfg *client.Config) { cfg.Any = true } // there may be no leader
			var status server.ClusterStatus
			err := q.Run(cmd, anyNode, func(ctx context.Context, c *client.Client, _ Session) (err error) {
				status, err = AwaitLeader(ctx, c)
				return err
			})
			if parley.CodeOf(err) == parley.CodeUnauthenticated {
				return fmt.Errorf("%w; on the machine of a node, 'parley admin status' needs no login", err)
			}
			if err != nil {
				return err
			}
			if q.JSON {
				err = PrintJSON(q.Stdout, status)
			} else {
				for _, w := range status.Warnings {
					fmt.Fprintf(q.Stderr, "warning: %s\n", Escape(w))
				}
				err = PrintMembers(q.Stdout, status.Members)
			}
			return errors.Join(err, CheckQuorum(status.Members))
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// AwaitLeader asks for the status until a node leads a majority, for 2 s at most. An
// election takes less time. A leader that has just lost its majority does not know it
// yet.
func AwaitLeader(ctx context.Context, s parley.Service) (server.ClusterStatus, error) {
	for end := time.Now().Add(2 * time.Second); ; {
		status, err := server.GetStatus(ctx, s)
		majority := 2*countReachable(status.Members) > len(status.Members)
		if err != nil || majority && CheckQuorum(status.Members) == nil || time.Now().After(end) || !pause.For(ctx, 50*time.Millisecond) {
			return status, err
		}
	}
}

// LeaderOf returns the name of the leader, or "" if no node leads.
func LeaderOf(members []parley.Node) string {
	for _, m := range members {
		if m.Reachable && m.Role == parley.RoleLeader {
			return m.ID
		}
	}
	return ""
}

// CheckQuorum returns an error if no node leads.
func CheckQuorum(members []parley.Node) error {
	if LeaderOf(members) != "" {
		return nil
	}
	return parley.Errorf(parley.CodeNoQuorum, "no leader; %d of %d nodes can be reached", countReachable(members), len(members))
}

func countReachable(members []parley.Node) (n int) {
	for _, m := range members {
		if m.Reachable {
			n++
		}
	}
	return n
}

func PrintMembers(out io.Writer, members []parley.Node) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "NODE\tROLE\tCLIENT\tPEER\tTERM\tAPPLIED\tPROGRAM\tVERSION\tREACHABLE")
	for _, m := range members {
		reachable, term, applied, version := "no", "-", "-", "-"
		if m.Reachable {
			reachable = "yes"
			term, applied = strconv.FormatUint(m.Term, 10), strconv.FormatUint(m.Applied, 10)
			version = strconv.FormatUint(m.Version, 10)
			if m.MaxVersion > m.Version {
				version = fmt.Sprintf("%d of %d", m.Version, m.MaxVersion)
			}
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			Escape(m.ID), Escape(string(m.Role)), Escape(m.Client), Escape(m.Peer), term, applied, Escape(m.BinaryVersion), version, reachable)
	}
	return w.Flush()
}
