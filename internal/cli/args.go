package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/parley-chat/parley"
)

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
	words := positionalArgs(cmd, rest)
	if !cmd.HasSubCommands() || len(words) == 0 || cmd.ValidateArgs(words) == nil {
		return &usageError{err}
	}
	if sub, _, _ := cmd.Find(words[:1]); sub != cmd { // the command is right, and the flag is too early
		return &usageError{err}
	}
	return OnlySubcommands(cmd, words)
}

// positionalArgs returns the arguments that are neither flags nor their values. A flag has a value, unless
// the command or a subcommand knows it without one.
func positionalArgs(cmd *cobra.Command, args []string) []string {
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

// NewGrantCmd returns a command that calls grant with a room, a member and the new role.
func NewGrantCmd(grant func(cmd *cobra.Command, room, user string, role parley.RoomRole) error) *cobra.Command {
	return &cobra.Command{
		Use:   "grant ROOM USER [member|moderator|owner]",
		Short: "Change the role of a member (default: moderator)",
		Args:  cobra.MatchAll(MinArgs(RoomArg, "the user's name"), MaxArgs(3)),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := "moderator"
			if len(args) > 2 {
				name = args[2]
			}
			role, ok := map[string]parley.RoomRole{
				"member": parley.RoomMember, "moderator": parley.RoomModerator, "owner": parley.RoomOwner,
			}[name]
			if !ok {
				return Usagef("%s: %q is no role: use member, moderator or owner", cmd.CommandPath(), name)
			}
			return grant(cmd, args[0], args[1], role)
		},
	}
}
