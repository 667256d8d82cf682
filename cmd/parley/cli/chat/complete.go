package chat

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// maxChoices is the maximum number of candidates that tab completion lists.
const maxChoices = 20

// complete implements tab completion: it returns typed with its last word completed. If there are
// several candidates, it completes their common prefix and lists them.
func (c *chat) complete(ctx context.Context, typed string) string {
	word := typed[strings.LastIndexByte(typed, ' ')+1:]
	var choices []string
	switch {
	case word == typed && (!c.sendsPlainLines || strings.HasPrefix(word, "/")):
		word = strings.TrimPrefix(word, "/")
		for _, verb := range slices.Sorted(maps.Keys(chatVerbs())) {
			if strings.HasPrefix(verb, word) {
				choices = append(choices, verb)
			}
		}
	case strings.HasPrefix(word, "@"):
		word = word[1:]
		choices = cli.CompleteNames(ctx, c, c.currentUser(), "USER", word)
	case strings.HasPrefix(word, "from:"):
		word = strings.TrimPrefix(word, "from:")
		choices = cli.CompleteNames(ctx, c, c.currentUser(), "USER", word)
	default:
		word = strings.TrimPrefix(word, "in:")
		choices = cli.CompleteNames(ctx, c, c.currentUser(), "USER|ROOM", word)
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
