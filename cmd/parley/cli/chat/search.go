package chat

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/transcript"
)

func newSearchCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var limit uint
	var ids bool
	cmd := &cobra.Command{
		Use:   "search WORDS...",
		Short: "Find messages in all your rooms and direct messages",
		Long: `Search prints the messages that have all the words, the newest first. It also finds parts of
words, and ignores case, accents, and the kinds of quotes, dashes and spaces. Quotes keep words
together. These words are filters:

  from:ann       sent by this user or webhook
  in:#ops        in this room; in:@bob means direct messages with bob
  since:monday   from this time on
  until:14:00    before this time

A time is ` + transcript.TimeExamples + `.`,
		Example: "  parley search 'db-2 timeout' --user ann\n" +
			"  parley search '\"no route\" from:bob in:#ops since:monday' --user ann",
		Args: cli.MinArgs("the text to find"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query, err := transcript.ParseSearch(strings.Join(args, " "), time.Now())
			if err != nil {
				return cli.Usagef("%w", err)
			}
			query.By, query.Limit = q.Login.User, int(limit)
			return q.RunAsUser(cmd, func(_ context.Context, c *client.Client, _ cli.Session) error {
				return printMatches(cmd.Context(), q, perPageTimeout{c, &q.Remote}, query, ids)
			})
		},
	}
	q.AddReadFlags(cmd)
	cmd.Flags().UintVar(&limit, "limit", 50, "maximum `number` of messages (0 = all)")
	cmd.Flags().BoolVar(&ids, "ids", false, "print the ID before each message")
	return cmd
}

// printMatches runs a search and prints the results.
func printMatches(ctx context.Context, q *cli.ClientCmd, s parley.Service, query parley.Search, ids bool) error {
	found, more, err := searchMessages(ctx, s, query, func(m parley.Message) error {
		if !q.JSON {
			m = withRecipient(m)
		}
		return printStored(q, m, ids)
	})
	switch {
	case err != nil:
		return err
	case more:
		fmt.Fprintf(q.Stderr, "parley: these are the newest %d; --limit 0 prints all\n", found)
	case found == 0:
		fmt.Fprintln(q.Stderr, "parley: nothing found")
	}
	return nil
}

// searchMessages runs a search and calls show for the results page by page, up to query.Limit or, if
// that is 0, all of them. It returns how many it has shown, and whether older ones may match.
func searchMessages(
	ctx context.Context, s parley.Service, query parley.Search, show func(parley.Message) error,
) (found int, more bool, err error) {
	for limit := query.Limit; ; {
		r, err := parley.Ask(ctx, s, query)
		if err != nil {
			return found, false, err
		}
		for _, m := range r.Messages {
			if err := show(m); err != nil {
				return found, false, err
			}
			found++
		}
		if !r.More || limit > 0 && found >= limit {
			return found, r.More, nil
		}
		query.Before, query.Limit = r.Last, max(limit-found, 0)
	}
}

// withRecipient adds the recipient to the sender of a direct message, because the results of a
// search mix all conversations.
func withRecipient(m parley.Message) parley.Message {
	if !name.IsRoom(m.To) {
		m.From += " to " + m.To
	}
	return m
}

// printStored prints a message from a history or a search, preceded by its ID if withID is set.
func printStored(q *cli.ClientCmd, m parley.Message, withID bool) error {
	if withID && !q.JSON {
		fmt.Fprint(q.Stdout, m.ID, " ")
	}
	return q.PrintMessage(m)
}

// perPageTimeout is a client that applies --timeout to each query separately, for commands that
// fetch an unbounded number of pages.
type perPageTimeout struct {
	*client.Client
	remote *cli.Remote
}

// Get implements [parley.Service].
func (p perPageTimeout) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	ctx, cancel := p.remote.WithTimeout(ctx, p.Client)
	defer cancel()
	return p.Client.Get(ctx, q)
}
