package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/server"
)

// Exit statuses. docs/operations.md lists them too.
const (
	exitDone        = 0
	exitRefused     = 1   // the cluster refused, or this machine failed
	exitUsage       = 2   // the command line, environment or config file is wrong
	exitNoAnswer    = 3   // no quorum, or no node reachable
	exitUnconfirmed = 4   // an urgent message was sent, but nobody has confirmed it in time
	exitInterrupted = 130 // Ctrl-C before the command was done
)

// usageError is a mistake in the command line, the environment or the config file.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// quietError sets the exit status of a command that has already printed its error.
type quietError struct{ code int }

func (e *quietError) Error() string { return fmt.Sprintf("exit status %d", e.code) }

// withJSON returns an error of a command. If the command has --json, it also prints the error as JSON.
func (a *app) withJSON(asJSON bool, err error) error {
	if err != nil && asJSON && exitCode(err) != exitUsage {
		_ = printJSON(a.stdout, server.NewErrorReply(err))
	}
	return err
}

// exitCode returns the exit status for an error of run.
func exitCode(err error) int {
	var quiet *quietError
	var usage *usageError
	var pe *parley.Error
	switch {
	case err == nil:
		return exitDone
	case errors.As(err, &quiet):
		return quiet.code
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &pe):
		if pe.Code.IsAnswer() || pe.Code == parley.CodeBadRequest || pe.Code == parley.CodeUnsupported {
			return exitRefused
		}
		return exitNoAnswer
	case errors.Is(err, context.DeadlineExceeded):
		return exitNoAnswer
	case errors.Is(err, context.Canceled):
		return exitInterrupted
	}
	return exitRefused
}

// didYouMean returns the known words that are similar to a misspelled one, as the end of
// an error.
func didYouMean(word string, known []string) string {
	c := cobra.Command{SuggestionsMinimumDistance: 2}
	for _, k := range known {
		c.AddCommand(&cobra.Command{Use: k, Run: func(*cobra.Command, []string) {}})
	}
	similar := c.SuggestionsFor(word)
	if len(similar) == 0 {
		return ""
	}
	otherStart := func(s string) bool { return !strings.HasPrefix(word, s[:1]) } // people seldom mistype the first letter
	if likely := slices.DeleteFunc(slices.Clone(similar), otherStart); len(likely) > 0 {
		similar = likely
	}
	return "; did you mean " + strings.Join(similar, " or ") + "?"
}

// showHelp is what a command does that only has subcommands.
func showHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// usageOfCommands refuses arguments that are no subcommand.
func usageOfCommands(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	var known []string
	for _, c := range cmd.Commands() {
		known = append(known, c.Name())
	}
	return usagef("there is no command %q%s", args[0], didYouMean(args[0], known))
}

// usageOfFlags returns the error for a wrong flag. After a misspelled command, all its flags are unknown, so
// the error names the command.
func (a *app) usageOfFlags(cmd *cobra.Command, err error) error {
	_, rest, _ := cmd.Root().Find(a.args)
	words := withoutFlags(cmd, rest)
	if !cmd.HasSubCommands() || len(words) == 0 || cmd.ValidateArgs(words) == nil {
		return &usageError{err}
	}
	if sub, _, _ := cmd.Find(words[:1]); sub != cmd { // the command is right, and the flag is too early
		return &usageError{err}
	}
	return usageOfCommands(cmd, words)
}

// withoutFlags returns the arguments that are neither flags nor their values. A flag has a value, unless
// the command or a subcommand knows it without one.
func withoutFlags(cmd *cobra.Command, args []string) []string {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags, flags.Usage = true, func() {}
	for todo := []*cobra.Command{cmd}; len(todo) > 0; todo = append(todo[1:], todo[0].Commands()...) {
		todo[0].Flags().VisitAll(func(f *pflag.Flag) {
			if f.NoOptDefVal != "" && flags.Lookup(f.Name) == nil {
				flags.Bool(f.Name, false, "")
			}
		})
	}
	_ = flags.Parse(args) // the arguments before a mistake are enough
	return flags.Args()
}

// aRoom names an argument. A shell takes an unquoted # for a comment.
const aRoom = "the room ('#ops' in quotes)"

// exactly requires an argument for each name, and allows no more.
func exactly(names ...string) cobra.PositionalArgs {
	return cobra.MatchAll(atLeast(names...), atMost(len(names)))
}

// atMost allows up to n arguments.
func atMost(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return usagef("%s: %q is one argument too many", cmd.CommandPath(), args[n])
		}
		return nil
	}
}

// atLeast requires an argument for each name, and allows more. Other than cobra.MinimumNArgs, its
// error names the missing one. An empty one is mostly a variable that is not set.
func atLeast(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		for i, name := range names {
			switch {
			case i == len(args):
				return usagef("%s: %s is missing", cmd.CommandPath(), name)
			case args[i] == "":
				return usagef("%s: %s is empty", cmd.CommandPath(), name)
			}
		}
		return nil
	}
}
