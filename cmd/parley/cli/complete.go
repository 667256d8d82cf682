package cli

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// completeTimeout limits how long tab completion waits for the cluster.
const completeTimeout = 3 * time.Second

// CompleteNames returns the names that start with prefix, ignoring case. The string kinds contains
// "USER", "ROOM" or both, as in a usage line. Rooms are those visible to the user by, and match
// with or without their '#'. Errors are ignored.
func CompleteNames(ctx context.Context, s parley.Service, by, kinds, prefix string) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, completeTimeout)
	defer cancel()
	if strings.Contains(kinds, "ROOM") {
		r, _ := s.Get(ctx, parley.Rooms{Pattern: "(?i)^#" + regexp.QuoteMeta(strings.TrimPrefix(prefix, "#")), By: by})
		names = r.Names
	}
	if strings.Contains(kinds, "USER") && !name.IsRoom(prefix) {
		r, _ := s.Get(ctx, parley.Users{Pattern: "(?i)^" + regexp.QuoteMeta(prefix)})
		names = append(names, r.Names...)
	}
	return names
}

// addCompletion lets shells complete --user, and the arguments that the help text calls USER or ROOM.
func (r *Remote) addCompletion(cmd *cobra.Command) {
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if kinds := strings.Fields(cmd.Use)[1:]; len(args) < len(kinds) && cmd.Name() != "create" {
			return r.completeName(cmd, kinds[len(args)], prefix), cobra.ShellCompDirectiveNoFileComp
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	completeUser := func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return r.completeName(cmd, "USER", prefix), cobra.ShellCompDirectiveNoFileComp
	}
	_ = cmd.RegisterFlagCompletionFunc("user", completeUser)
}

// shellSyntax matches characters that may be special to a shell. An attacker can choose user and
// room names, so names with such characters are never offered for completion.
var shellSyntax = regexp.MustCompile(`[^\pL\pM\pN#._-]`)

func (r *Remote) completeName(cmd *cobra.Command, kinds, prefix string) []string {
	if LoadSettings(cmd) != nil {
		return nil
	}
	c, err := r.Dial(nil)
	if err != nil {
		return nil
	}
	defer c.Close()
	prefix = strings.TrimLeft(prefix, `'"`)
	names := slices.DeleteFunc(CompleteNames(cmd.Context(), c, r.Login.User, kinds, prefix), shellSyntax.MatchString)
	// Shells discard candidates that differ in case from what was typed, so keep the typed case.
	for i, n := range names {
		if typed := prefix + n[min(len(prefix), len(n)):]; name.Same(typed, n) {
			names[i] = typed
		}
	}
	return names
}
