// Package root assembles the command tree of the parley binary and runs it. Its tests exercise the
// whole binary, with the scripts in testdata and the examples in the docs.
package root

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/admin"
	"github.com/parley-chat/parley/cmd/parley/cli/chat"
	"github.com/parley-chat/parley/cmd/parley/cli/cluster"
	"github.com/parley-chat/parley/cmd/parley/cli/loadtest"
)

// Main runs the command line of this process and returns the exit status. SIGINT and SIGTERM cancel
// the running command.
func Main() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process at once
	err := run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	return cli.ExitCode(err)
}

// run runs one command line. It prints an error to stderr before it returns it.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) error {
	a := &cli.App{Args: args, Stdin: stdin, Stdout: stdout, Stderr: stderr}
	if slices.Equal(args, []string{"--version"}) {
		args = []string{"version"}
	}
	root := NewCommand(a)
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	patchBashCompletion(root)
	cmd, err := root.ExecuteContextC(ctx)
	var quiet *cli.QuietError
	if err != nil && !errors.As(err, &quiet) {
		fmt.Fprintf(stderr, "parley: %s\n", cli.Escape(err.Error()))
		if cli.ExitCode(err) == cli.ExitUsage {
			fmt.Fprintf(stderr, "Try '%s --help'.\n", cmd.CommandPath())
		}
	}
	return err
}

const rootHelp = `Parley is a chat server for three or five machines. It keeps every acknowledged
message, even if a minority of the machines is destroyed. It also does paging: an
alert or an urgent message notifies people's phones until somebody confirms it.

Start with 'parley dev', which runs three nodes on this machine. Then run 'parley chat'
in a second terminal. 'parley init' begins a real cluster.

Every flag can also be an environment variable or a line of the TOML file --config:
--log-level debug is PARLEY_LOG_LEVEL=debug or log-level = "debug". The command line
takes precedence over the environment, and the environment over the file.

Exit status: 0 done, 1 refused or failed, 2 wrong usage, 3 no quorum or no node
reachable, 4 urgent message not confirmed in time, 5 urgent message sent but nobody
can be reached, 130 interrupted.`

// NewCommand returns the command parley with its subcommands.
func NewCommand(a *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use:               "parley",
		Short:             "Team chat and paging that survive the loss of a machine",
		Long:              rootHelp,
		SilenceErrors:     true,
		SilenceUsage:      true,
		Args:              cli.OnlySubcommands,
		RunE:              cli.ShowHelp,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return cli.LoadSettings(cmd) },
	}
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages", ".FlagUsagesWrapped 100"))
	root.PersistentFlags().String("config", "",
		"TOML `file` with values for flags that are not given (default: "+cli.DefaultConfig+", if it exists)")
	root.SetFlagErrorFunc(a.FlagError)
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Chat:", chat.Commands(a)},
		{"Run a cluster:", slices.Concat(cluster.Commands(a), admin.Commands(a))},
		{"Test and measure:", loadtest.Commands(a)},
		{"Other commands:", []*cobra.Command{newVersionCmd(a)}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, cmd := range group.commands {
			cmd.GroupID = group.title
			root.AddCommand(cmd)
		}
	}
	root.SetHelpCommandGroupID("Other commands:")
	root.SetCompletionCommandGroupID("Other commands:")
	return root
}
