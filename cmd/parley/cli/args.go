package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/parley-chat/parley/api/parley"
)

// DidYouMean returns a suffix for an error message, such as "; did you mean send?", that suggests
// the known words close to a misspelled one. It returns "" if none is close.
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

// ShowHelp is the RunE function of a command that only groups subcommands.
func ShowHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// OnlySubcommands is the Args function of a command that only groups subcommands. It reports any
// argument as an unknown command, with suggestions.
func OnlySubcommands(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	var known []string
	for _, c := range cmd.Commands() {
		if slices.Contains(c.SuggestFor, args[0]) {
			return Usagef("there is no command %q; did you mean '%s'?", args[0], c.CommandPath())
		}
		known = append(known, c.Name())
	}
	return Usagef("there is no command %q%s", args[0], DidYouMean(args[0], known))
}

// FlagError turns an error from flag parsing into a usage error. If a subcommand is misspelled, all
// its flags look unknown, so the error then names the subcommand instead of the flag.
func (a *App) FlagError(cmd *cobra.Command, err error) error {
	_, rest, _ := cmd.Root().Find(a.Args)
	words := positionalArgs(cmd, rest)
	if !cmd.HasSubCommands() || len(words) == 0 || cmd.ValidateArgs(words) == nil {
		return &usageError{err}
	}
	if sub, _, _ := cmd.Find(words[:1]); sub != cmd { // the subcommand exists, but the flag precedes it
		return &usageError{err}
	}
	return OnlySubcommands(cmd, words)
}

// positionalArgs returns args without flags and their values. It assumes that a flag takes a value
// unless cmd or one of its subcommands defines it as a boolean.
func positionalArgs(cmd *cobra.Command, args []string) []string {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.Usage = func() {}
	addBoolFlags(flags, cmd)
	_ = flags.Parse(args) // on an error, the arguments parsed so far are enough
	return flags.Args()
}

// addBoolFlags defines in flags each flag of cmd and its subcommands that needs no value.
func addBoolFlags(flags *pflag.FlagSet, cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.NoOptDefVal != "" && flags.Lookup(f.Name) == nil {
			flags.Bool(f.Name, false, "")
		}
	})
	for _, sub := range cmd.Commands() {
		addBoolFlags(flags, sub)
	}
}

// RoomArg describes a room argument in usage errors. It reminds users of the quotes, because a
// shell treats an unquoted # as the start of a comment.
const RoomArg = "the room ('#ops' in quotes)"

// BackupArg describes, in usage errors, the arguments of a command that reads a backup.
const BackupArg = "the directory or file with the backup"

// BackupArgsHelp explains these arguments in the command's help.
const BackupArgsHelp = `A directory from 'parley admin backup --dir' stands for its newest backup. To go further back,
name one file in it. Its bases and the files of messages are found there. If you have renamed
an incremental backup, also name all backups that it is based on, in any order.`

// ExactArgs requires exactly one non-empty argument for each name. The names describe the arguments
// in usage errors.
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

// MinArgs requires one argument for each name, and allows more. Unlike cobra.MinimumNArgs, it says
// which argument is missing. It also rejects empty ones, which usually come from an unset shell
// variable.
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

// NewGrantCmd returns the command "grant ROOM USER [ROLE]", which both 'parley room' and 'parley
// admin room' have. It parses the arguments and passes them to grant.
func NewGrantCmd(grant func(cmd *cobra.Command, room, user string, role parley.RoomRole) error) *cobra.Command {
	return &cobra.Command{
		Use:   "grant ROOM USER [member|speaker|moderator|owner]",
		Short: "Change the role of a member (default: moderator)",
		Long: `Grant changes the role of a member, by default to moderator. A speaker can post even if the
room is moderated. Moderators can make members speakers, and back. The other roles need an owner.`,
		Args: cobra.MatchAll(MinArgs(RoomArg, "the user's name"), MaxArgs(3)),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := "moderator"
			if len(args) > 2 {
				name = args[2]
			}
			role, ok := map[string]parley.RoomRole{
				"member": parley.RoomMember, "speaker": parley.RoomSpeaker,
				"moderator": parley.RoomModerator, "owner": parley.RoomOwner,
			}[name]
			if !ok {
				return Usagef("%s: %q is not a role: use member, speaker, moderator or owner", cmd.CommandPath(), name)
			}
			return grant(cmd, args[0], args[1], role)
		},
	}
}
