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
	ExitDone        = 0
	ExitRefused     = 1   // the cluster refused, or this machine failed
	ExitUsage       = 2   // the command line, environment or config file is wrong
	ExitNoAnswer    = 3   // no quorum, or no node reachable
	ExitUnconfirmed = 4   // an urgent message was sent, but nobody has confirmed it in time
	ExitInterrupted = 130 // Ctrl-C before the command was done
)

// usageError is a mistake in the command line, the environment or the config file.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func Usagef(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// QuietError sets the exit status of a command that has already printed its error.
type QuietError struct{ Code int }

func (e *QuietError) Error() string { return fmt.Sprintf("exit status %d", e.Code) }

// ReportJSON returns an error of a command. If the command has --json, it also prints the error as JSON.
func (a *App) ReportJSON(asJSON bool, err error) error {
	if err != nil && asJSON && ExitCode(err) != ExitUsage {
		_ = PrintJSON(a.Stdout, server.NewErrorReply(err))
	}
	return err
}

// ExitCode returns the exit status for an error of run.
func ExitCode(err error) int {
	var quiet *QuietError
	var usage *usageError
	var pe *parley.Error
	switch {
	case err == nil:
		return ExitDone
	case errors.As(err, &quiet):
		return quiet.Code
	case errors.As(err, &usage):
		return ExitUsage
	case errors.As(err, &pe):
		if pe.Code.IsAnswer() || pe.Code == parley.CodeBadRequest || pe.Code == parley.CodeUnsupported {
			return ExitRefused
		}
		return ExitNoAnswer
	case errors.Is(err, context.DeadlineExceeded):
		return ExitNoAnswer
	case errors.Is(err, context.Canceled):
		return ExitInterrupted
	}
	return ExitRefused
}

// DidYouMean returns the known words that are similar to a misspelled one, as the end of
// an error.
func DidYouMean(word string, known []string) string {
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

// ShowHelp is what a command does that only has subcommands.
func ShowHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// OnlySubcommands refuses arguments that are no subcommand.
func OnlySubcommands(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	var known []string
	for _, c := range cmd.Commands() {
		known = append(known, c.Name())
	}
	return Usagef("there is no command %q%s", args[0], DidYouMean(args[0], known))
}

// FlagError returns the error for a wrong flag. After a misspelled command, all its flags are unknown, so
// the error names the command.
func (a *App) FlagError(cmd *cobra.Command, err error) error {
	_, rest, _ := cmd.Root().Find(a.Args)
	words := withoutFlags(cmd, rest)
	if !cmd.HasSubCommands() || len(words) == 0 || cmd.ValidateArgs(words) == nil {
		return &usageError{err}
	}
	if sub, _, _ := cmd.Find(words[:1]); sub != cmd { // the command is right, and the flag is too early
		return &usageError{err}
	}
	return OnlySubcommands(cmd, words)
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

// RoomArg names an argument. A shell takes an unquoted # for a comment.
const RoomArg = "the room ('#ops' in quotes)"

// ExactArgs requires an argument for each name, and allows no more.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return cobra.MatchAll(MinArgs(names...), MaxArgs(len(names)))
}

// MaxArgs allows up to n arguments.
func MaxArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return Usagef("%s: %q is one argument too many", cmd.CommandPath(), args[n])
		}
		return nil
	}
}

// MinArgs requires an argument for each name, and allows more. Other than cobra.MinimumNArgs, its
// error names the missing one. An empty one is mostly a variable that is not set.
func MinArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		for i, name := range names {
			switch {
			case i == len(args):
				return Usagef("%s: %s is missing", cmd.CommandPath(), name)
			case args[i] == "":
				return Usagef("%s: %s is empty", cmd.CommandPath(), name)
			}
		}
		return nil
	}
}
