package chat

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/alarm"
	"github.com/parley-chat/parley/internal/markup"
	"github.com/parley-chat/parley/internal/transcript"
)

// historyCmd implements 'parley history'.
type historyCmd struct {
	cli.ClientCmd
	before, after, since, until string
	format                      string
	limit                       int
	ids, edits                  bool
}

func newHistoryCmd(a *cli.App) *cobra.Command {
	h := &historyCmd{ClientCmd: cli.ClientCmd{App: a}}
	cmd := &cobra.Command{
		Use:   "history ROOM|USER",
		Short: "Show the history of a room, or of your direct messages with a user",
		Long: `History prints messages that a room keeps, the oldest first. Only members can read them.
With the name of another user, it prints your direct messages with that user.
With --ids or --json, each message has its ID, for --before, --after and 'parley edit'.

--format markdown prints a document, for example for a post-mortem. It has times in UTC,
replies, reactions and edits.

A time is ` + transcript.TimeExamples + `.`,
		Example: "  parley history '#ops' --user ann --limit 20\n  parley history bob --user ann\n" +
			"  parley history '#inc-42' --user ann --since 14:00 --format markdown > inc-42.md",
		Args: cli.ExactArgs(cli.RoomArg + " or the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("limit") && (h.since != "" || h.format == "markdown") {
				h.limit = allMessages
			}
			query, period, err := h.parse(args[0])
			if err != nil {
				return err
			}
			return h.RunAsUser(cmd, func(_ context.Context, c *client.Client, _ cli.Session) error {
				return h.print(cmd.Context(), perPageTimeout{c, &h.Remote}, query, period)
			})
		},
	}
	h.AddReadFlags(cmd)
	f := cmd.Flags()
	f.IntVar(&h.limit, "limit", 50, "maximum `number` of messages; --since and --format markdown print all without it")
	f.StringVar(&h.format, "format", "text", "`format` of the output: text or markdown")
	f.BoolVar(&h.ids, "ids", false, "print the ID before each message")
	f.BoolVar(&h.edits, "edits", false, "print the original text of each message, and each edit")
	f.StringVar(&h.before, "before", "", "only messages before the one with this `id`")
	f.StringVar(&h.after, "after", "", "only messages after the one with this `id`")
	f.StringVar(&h.since, "since", "", "only messages from this `time` on")
	f.StringVar(&h.until, "until", "", "only messages before this `time`")
	return cmd
}

// allMessages is a limit that no history reaches.
const allMessages = math.MaxInt32

func (h *historyCmd) parse(conversation string) (q parley.History, p transcript.Period, err error) {
	switch {
	case h.limit < 1:
		return q, p, cli.Usagef("--limit: %d is less than 1", h.limit)
	case h.format != "text" && h.format != "markdown":
		return q, p, cli.Usagef("--format: %q is neither text nor markdown; for JSON, give --json", h.format)
	case h.format == "markdown" && h.JSON:
		return q, p, cli.Usagef("give --format markdown or --json, not both")
	}
	q = parley.History{Of: conversation, By: h.Login.User, Limit: h.limit, AsSent: h.edits || h.format == "markdown"}
	if q.Before, err = parley.ParseMessageID(h.before); err != nil && h.before != "" {
		return q, p, cli.Usagef("--before: %v", err)
	}
	if q.After, err = parley.ParseMessageID(h.after); err != nil && h.after != "" {
		return q, p, cli.Usagef("--after: %v", err)
	}
	if p, err = transcript.ParsePeriod(h.since, h.until, time.Now()); err != nil {
		return q, p, cli.Usagef("%w", err)
	}
	return q, p, nil
}

func (h *historyCmd) print(ctx context.Context, s parley.Service, q parley.History, p transcript.Period) error {
	messages, err := fetchHistory(ctx, s, q, p)
	if err != nil {
		return err
	}
	if q.After != 0 || q.Limit == allMessages {
		gap, err := retentionGap(ctx, s, q, p.Since)
		if err != nil {
			return err
		}
		messages = append(gap, messages...)
	}
	if h.format == "markdown" {
		return transcript.Markdown(h.Stdout, q.Of, messages, cli.EscapeKeepTabs)
	}
	urgent := make(map[string]parley.Message) // by ID, as in parley.AttrRe
	for _, m := range messages {
		if m.Attributes.Urgent() {
			urgent[m.ID.String()] = m
		}
		kind := m.Attributes.Kind()
		stopsOneMessage := kind == parley.KindCancel || kind == parley.KindConfirm && alarm.DescribeConfirmedAlerts(&m) == ""
		if stopsOneMessage && !h.JSON {
			err = h.printStop(m, urgent)
		} else {
			err = printStored(&h.ClientCmd, m, h.ids)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// maxQuote is how many characters of an urgent message its confirmation or cancellation quotes.
const maxQuote = 40

// printStop prints a confirmation or a cancellation, and says which message it is for: with the time and the
// beginning of the text if that message is in urgent, and otherwise with its ID.
func (h *historyCmd) printStop(m parley.Message, urgent map[string]parley.Message) error {
	id := m.Attributes.Get(parley.AttrRe)
	which := "ID " + cli.Escape(id)
	if target, ok := urgent[id]; ok {
		text := []rune(markup.Plain(&target))
		if len(text) > maxQuote {
			text = append(text[:maxQuote], '…')
		}
		which = formatTime(target.Time) + ` "` + oneLine(string(text)) + `"`
	}
	if h.ids {
		fmt.Fprint(h.Stdout, m.ID, " ")
	}
	return cli.PrintLine(h.Stdout, m.Time, cli.FormatMessage(m, cli.Escape)+" ("+which+")")
}

// fetchHistory returns up to q.Limit messages within the period p, oldest first. It pages forwards
// from q.After if that is set, and otherwise backwards from q.Before or the end.
func fetchHistory(ctx context.Context, s parley.Service, q parley.History, p transcript.Period) ([]parley.Message, error) {
	var pages [][]parley.Message
	for more := true; more && q.Limit > 0; {
		r, err := parley.Ask(ctx, s, q)
		if err != nil {
			return nil, err
		}
		if len(r.Messages) == 0 {
			break
		}
		first, last := r.Messages[0], r.Messages[len(r.Messages)-1]
		page := slices.DeleteFunc(r.Messages, func(m parley.Message) bool { return !p.Has(m.Time) })
		q.Limit -= len(page)
		if q.After != 0 {
			pages = append(pages, page)
			q.After = last.ID
			more = r.More
		} else {
			pages = slices.Insert(pages, 0, page)
			q.Before = first.ID
			more = !first.Time.Before(p.Since)
		}
	}
	return slices.Concat(pages...), nil
}

// retentionGap returns a placeholder message of kind "missing", like the one that a watch delivers,
// if retention may have deleted messages that are newer than both q.After and since. Otherwise it
// returns no message.
func retentionGap(ctx context.Context, s parley.Service, q parley.History, since time.Time) ([]parley.Message, error) {
	r, err := parley.Ask(ctx, s, parley.History{Of: q.Of, By: q.By, After: 1, Limit: 1, AsSent: true})
	if err != nil || len(r.Messages) == 0 {
		return nil, err
	}
	oldest := r.Messages[0]
	if oldest.Number == 1 || oldest.ID <= q.After || oldest.Time.Before(since) {
		return nil, nil
	}
	attributes := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindMissing})
	return []parley.Message{{ID: oldest.ID - 1, To: q.Of, Time: oldest.Time, Attributes: attributes}}, nil
}
