package main

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// completeTimeout is how long a person waits after Tab if the cluster does not answer.
const completeTimeout = 3 * time.Second

// CompleteNames returns names that begin with a prefix, in any case. kinds has USER, ROOM or both, as in a
// help text. A room is found without its #, too. Without an answer, there are no names.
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
	_ = cmd.RegisterFlagCompletionFunc("user", func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return r.completeName(cmd, "USER", prefix), cobra.ShellCompDirectiveNoFileComp
	})
}

// shellSyntax finds what could mean something to a shell. Strangers choose names, so such a name is not offered.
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
	for i, n := range names { // shells drop what begins in another case
		if typed := prefix + n[min(len(prefix), len(n)):]; name.Same(typed, n) {
			names[i] = typed
		}
	}
	return names
}

// completeInQuotes adds to cobra's script for bash. That script fails at an open quote, and rooms need quotes.
func completeInQuotes(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	bash, _, _ := root.Find([]string{"completion", "bash"})
	bash.PostRun = func(cmd *cobra.Command, _ []string) {
		cmd.Print(`
__parley_in_quotes() {
    local words
    read -ra words <<<"${COMP_LINE:0:COMP_POINT}"
    if [[ ${COMP_WORDS[COMP_CWORD]} == [\'\"]* ]]; then
        COMPREPLY=($("$1" __completeNoDesc "${words[@]:1}" 2>/dev/null | grep -v '^:'))
    else
        __start_parley "$@"
    fi
}
complete -o default -F __parley_in_quotes parley
`)
	}
}

// maxChoices is how many names a chat shows after Tab.
const maxChoices = 20

// complete returns what was typed with its last word completed. If there are several ways, it shows them.
func (c *chat) complete(ctx context.Context, typed string) string {
	word := typed[strings.LastIndexByte(typed, ' ')+1:]
	var choices []string
	switch {
	case word == typed && (!c.speaks || strings.HasPrefix(word, "/")):
		word = strings.TrimPrefix(word, "/")
		choices = slices.DeleteFunc(slices.Sorted(maps.Keys(chatVerbs())), func(verb string) bool { return !strings.HasPrefix(verb, word) })
	case strings.HasPrefix(word, "@"):
		word = word[1:]
		choices = CompleteNames(ctx, c, c.name(), "USER", word)
	default:
		choices = CompleteNames(ctx, c, c.name(), "USER|ROOM", word)
	}
	before := strings.TrimSuffix(typed, word)
	switch len(choices) {
	case 0:
		return typed
	case 1:
		return before + choices[0] + " "
	}
	if common := commonPrefix(choices); len(common) > len(word) {
		typed = before + common
	}
	if len(choices) > maxChoices {
		choices = append(choices[:maxChoices], "…")
	}
	c.screen.note(strings.Join(choices, "  "))
	return typed
}

func commonPrefix(words []string) string {
	first, last := slices.Min(words), slices.Max(words)
	for i, r := range first {
		if !strings.HasPrefix(last[i:], string(r)) {
			return first[:i]
		}
	}
	return first
}
