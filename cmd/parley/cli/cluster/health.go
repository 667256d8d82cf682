package cluster

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
)

func newHealthCmd(a *cli.App) *cobra.Command {
	var addr string
	var timeout, wait time.Duration
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check if the node on this machine is ready, for container health checks",
		Long: `Health asks the ops address of a node if the node is ready. A ready node knows the
leader, and its data is current. The exit status is 0 if it is ready, otherwise 3.

With --wait, the command waits until the node is ready, for example after a restart.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			body, err := awaitReady(cmd.Context(), addr, timeout, wait)
			if err != nil {
				fmt.Fprintf(a.Stderr, "parley: %v\n", err)
				return &cli.QuietError{Code: cli.ExitNoAnswer}
			}
			_, err = fmt.Fprintln(a.Stdout, body)
			return err
		},
	}
	cmd.Flags().StringVar(&addr, "ops-listen", "127.0.0.1:8080", "ops `address` of the node, as for 'parley serve'")
	cmd.Flags().DurationVar(&timeout, "timeout", 2*time.Second, "maximum `time` to wait for an answer")
	cmd.Flags().DurationVar(&wait, "wait", 0, "maximum `time` to wait until the node is ready")
	return cmd
}

// awaitReady polls a node's /readyz until the node is ready or wait has passed. timeout limits each
// request.
func awaitReady(ctx context.Context, addr string, timeout, wait time.Duration) (string, error) {
	for end := time.Now().Add(wait); ; {
		once, cancel := context.WithTimeout(ctx, timeout)
		body, err := getReadyz(once, addr)
		cancel()
		final := err == nil || cli.ExitCode(err) == cli.ExitUsage
		if final || time.Now().After(end) || !pause.For(ctx, 200*time.Millisecond) {
			return body, err
		}
	}
}

// getReadyz fetches /readyz from a node's ops address. A listen address without a host, such as
// ":8080", means this machine.
func getReadyz(ctx context.Context, addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "", cli.Usagef("--ops-listen: %w", err)
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	body, err := local.Get(ctx, nil, net.JoinHostPort(host, port), "/readyz")
	if err != nil && body != "" {
		err = fmt.Errorf("not ready: %s", cli.Escape(body))
	}
	return cli.Escape(body), err
}
