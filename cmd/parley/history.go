package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
)

func newHistoryCmd(a *app) *cobra.Command {
	q := &question{app: a}
	var before, after string
	var ids, edits bool
	limit := 50
	cmd := &cobra.Command{
		Use:   "history ROOM|USER",
		Short: "Show what was said in a room, or with another user",
		Long: `History prints messages that a room keeps, the oldest first. Only members can read them.
With the name of another user, it prints what the two have said to each other.
With --ids or --json, each message has its ID, for --before, --after and 'parley edit'.`,
		Example: "  parley history '#ops' --user ann --limit 20\n  parley history bob --user ann",
		Args:    exactly(aRoom + " or the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := parley.History{Of: args[0], By: q.login.user, AsSent: edits}
			for _, id := range []struct {
				flag, text string
				to         *parley.MessageID
			}{{"before", before, &query.Before}, {"after", after, &query.After}} {
				if id.text == "" {
					continue
				}
				var err error
				if *id.to, err = parley.ParseMessageID(id.text); err != nil {
					return usagef("--%s: %v", id.flag, err)
				}
			}
			if limit < 1 {
				return usagef("--limit: %d is less than 1", limit)
			}
			return q.askAsUser(cmd, func(ctx context.Context, c *client.Client, _ session) error {
				messages, err := history(ctx, c, query, limit)
				if err != nil {
					return err
				}
				missing, err := missingAfter(ctx, c, query)
				if err != nil {
					return err
				}
				for _, m := range append(missing, messages...) {
					if ids && !q.json {
						fmt.Fprint(q.stdout, m.ID, " ")
					}
					if err := printMessage(q.stdout, m, m.To, q.json); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
	q.add(cmd)
	f := cmd.Flags()
	f.IntVar(&limit, "limit", limit, "maximum `number` of messages")
	f.BoolVar(&ids, "ids", false, "print the ID before each message")
	f.BoolVar(&edits, "edits", false, "print the first text of each message, and each edit")
	f.StringVar(&before, "before", "", "only messages before the one with this `id`")
	f.StringVar(&after, "after", "", "only messages after the one with this `id`")
	return cmd
}

// history returns up to limit messages, with as many queries as that takes.
func history(ctx context.Context, s parley.Service, q parley.History, limit int) ([]parley.Message, error) {
	var pages [][]parley.Message
	for q.Limit = limit; q.Limit > 0; {
		r, err := parley.Ask(ctx, s, q)
		if err != nil {
			return nil, err
		}
		if len(r.Messages) == 0 {
			break
		}
		if q.Limit -= len(r.Messages); q.After != 0 { // forwards
			pages, q.After = append(pages, r.Messages), r.Messages[len(r.Messages)-1].ID
		} else { // backwards from the end
			pages, q.Before = slices.Insert(pages, 0, r.Messages), r.Messages[0].ID
		}
	}
	return slices.Concat(pages...), nil
}

// missingAfter returns what a watch shows if a conversation no longer keeps the messages after q.After. It returns nothing
// if there is no gap, or if q.After is not set.
func missingAfter(ctx context.Context, s parley.Service, q parley.History) ([]parley.Message, error) {
	if q.After == 0 {
		return nil, nil
	}
	next, err := history(ctx, s, q, 1)
	if err != nil || len(next) == 0 || next[0].Number == 1 {
		return nil, err
	}
	kept, err := history(ctx, s, parley.History{Of: q.Of, By: q.By, Before: q.After + 1}, 1)
	if err != nil || len(kept) > 0 { // the oldest messages go first
		return nil, err
	}
	attributes := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindMissing})
	return []parley.Message{{ID: next[0].ID - 1, To: q.Of, Time: next[0].Time, Attributes: attributes}}, nil
}
