// Command parley runs and uses a Parley chat cluster. `parley dev` runs a cluster on this
// machine, `parley serve` runs one node, and `parley chat` is a client.
//
// This package has flags and texts only. Package server runs a node, and package client
// talks to a cluster.
package main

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
)

func main() { os.Exit(Main()) }

// Main runs the program and returns its exit status.
func Main() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // the second signal ends the process at once
	err := run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	return ExitCode(err)
}

// App has the command line and the standard streams, for every command.
type App struct {
	Args           []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// run runs one command line. It prints an error to stderr before it returns it.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) error {
	a := &App{Args: args, Stdin: stdin, Stdout: stdout, Stderr: stderr}
	if slices.Equal(args, []string{"--version"}) {
		args = []string{"version"}
	}
	root := newRootCmd(a)
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	completeInQuotes(root)
	cmd, err := root.ExecuteContextC(ctx)
	var quiet *QuietError
	if err != nil && !errors.As(err, &quiet) {
		fmt.Fprintf(stderr, "parley: %s\n", Escape(err.Error()))
		if ExitCode(err) == ExitUsage {
			fmt.Fprintf(stderr, "Try '%s --help'.\n", cmd.CommandPath())
		}
	}
	return err
}

const rootHelp = `Parley is a chat server for three or five machines. It keeps every acknowledged
message, even if a minority of the machines is destroyed.

Start with 'parley dev', which runs three nodes on this machine. Then run 'parley chat'
in a second terminal.

Every flag can also be an environment variable or a line of the TOML file --config:
--log-level debug is PARLEY_LOG_LEVEL=debug or log-level = "debug". The command line
takes precedence over the environment, and the environment over the file.

Exit status: 0 done, 1 refused or failed, 2 wrong usage, 3 no quorum or no node
reachable, 4 not confirmed in time, 130 interrupted.`

func newRootCmd(a *App) *cobra.Command {
	root := &cobra.Command{
		Use:               "parley",
		Short:             "A chat cluster that keeps its messages",
		Long:              rootHelp,
		SilenceErrors:     true,
		SilenceUsage:      true,
		Args:              OnlySubcommands,
		RunE:              ShowHelp,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return LoadSettings(cmd) },
	}
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages", ".FlagUsagesWrapped 100"))
	root.PersistentFlags().String("config", "", "TOML `file` with values for flags that are not given")
	root.SetFlagErrorFunc(a.FlagError)
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Chat:", []*cobra.Command{
			newChatCmd(a), newSendCmd(a), newListenCmd(a), newRoomCmd(a), newHistoryCmd(a), newSearchCmd(a), newEditCmd(a), newFileCmd(a), newListCmd(a),
			newConfirmCmd(a), newNotifyCmd(a), newCreateCmd(a), newDeleteCmd(a), newPasswdCmd(a), newTokenCmd(a),
		}},
		{"Run a cluster:", []*cobra.Command{
			newDevCmd(a), newServeCmd(a), newStatusCmd(a), newHealthCmd(a), newCertsCmd(a), newAdminCmd(a), newMemberCmd(a),
			newBackupCmd(a), newRestoreCmd(a), newRecoverCmd(a), newLogCmd(a),
		}},
		{"Test and measure:", []*cobra.Command{newChaosCmd(a), newBenchCmd(a)}},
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
