package chat

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/name"
)

func newEditCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "edit ROOM|USER [MESSAGE] TEXT",
		Short: "Edit one of your messages",
		Long: `Edit replaces the text of your last message in a room or to a user. For another message, give
its ID, which 'parley history --ids' shows.

Readers see that the message was edited. 'parley history --edits' shows the earlier texts.
A message can be edited 20 times.`,
		Example: "  parley edit '#ops' 'db-2 is down' --user ann",
		Args:    cobra.MatchAll(cli.MinArgs(cli.RoomArg+" or the user's name", "the new text"), cli.MaxArgs(3)),
		RunE: func(cmd *cobra.Command, args []string) error {
			to, text := args[0], args[len(args)-1]
			id, err := parley.ParseMessageID(args[1])
			switch {
			case len(args) == 3 && err != nil:
				return cli.Usagef("%s; put a text of several words in quotes", parley.Refusal(err).Detail)
			// Some 13-letter words also parse as IDs, so only a leading digit counts as one.
			case len(args) == 2 && err == nil && text[0] <= '9':
				return cli.Usagef("parley edit: the new text is missing after the ID of the message")
			case strings.TrimSpace(text) == "":
				return cli.Usagef("parley edit: the new text is empty, so nothing was changed")
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) (err error) {
				if len(args) == 2 {
					if id, err = lastEditable(ctx, c, to, user); err != nil {
						return err
					}
				}
				edit := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: id.String()})
				_, err = s.Do(ctx, parley.Send{From: user, To: to, Body: text, Attributes: edit})
				return q.PrintResult(err, map[string]any{"to": to, "id": id}, "edited %v in %s", id, cli.Escape(to))
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// lastEditable returns the ID of the newest text message that user has sent in a conversation.
func lastEditable(ctx context.Context, s parley.Service, conversation, user string) (parley.MessageID, error) {
	for m, err := range newestFirst(ctx, s, conversation, user) {
		if err != nil || name.Same(m.From, user) && m.Attributes.IsText() {
			return m.ID, err
		}
	}
	return 0, parley.Errorf(parley.CodeBadRequest, "%s has no message of %s to edit", conversation, user).
		WithReason(parley.ReasonNoSuchMessage)
}

// newestFirst iterates over the history of a conversation from the newest message back, fetching
// pages as needed.
func newestFirst(ctx context.Context, s parley.Service, conversation, user string) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		for q := (parley.History{Of: conversation, By: user}); ; {
			r, err := parley.Ask(ctx, s, q)
			if err != nil {
				yield(parley.Message{}, err)
			}
			if len(r.Messages) == 0 {
				return
			}
			for _, m := range slices.Backward(r.Messages) {
				if !yield(m, nil) {
					return
				}
			}
			q.Before = r.Messages[0].ID
		}
	}
}
