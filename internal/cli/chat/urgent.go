package chat

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/cli"
)

// sendUrgent sends an urgent message. If wait is positive, it then waits up to that long for a
// confirmation, and exits with cli.ExitUnconfirmed if none arrives.
func sendUrgent(q *cli.ClientCmd, cmd *cobra.Command, m draft, wait time.Duration) error {
	to := m.To
	return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
		m.From = user
		m.Attributes = parley.MakeAttributes(map[string]string{parley.AttrUrgent: "true"})
		sent, err := sendDraft(ctx, q, cmd, c, s, m)
		out := map[string]any{"to": to, "id": sent.Message}
		if err == nil {
			warnIfNotificationsOff(ctx, q, c)
		}
		if err != nil || wait == 0 {
			return q.PrintResult(err, out, "sent to %s", cli.Escape(to))
		}
		fmt.Fprintf(q.Stderr, "sent to %s, waiting up to %v for a confirmation\n", cli.Escape(to), wait)
		waiting, cancel := context.WithTimeout(cmd.Context(), wait) // --timeout is only for sending
		defer cancel()
		end, err := awaitResolution(waiting, c, user, sent.Message)
		confirmed := end.Attributes.Kind() == parley.KindConfirm
		out["confirmed"] = confirmed
		why := "the message was deleted"
		switch {
		case confirmed:
			out["by"] = end.From
			return q.PrintResult(nil, out, "confirmed by %s", cli.Escape(end.From))
		case waiting.Err() == context.DeadlineExceeded:
			why = fmt.Sprint("no confirmation came within ", wait)
		case err != nil:
			return fmt.Errorf("the message is sent, but waiting for a confirmation failed: %w", err)
		}
		if err := q.PrintResult(nil, out, "%s", why); err != nil {
			return err
		}
		return &cli.QuietError{Code: cli.ExitUnconfirmed}
	})
}

func warnIfNotificationsOff(ctx context.Context, q *cli.ClientCmd, s parley.Service) {
	if r, err := parley.Ask(ctx, s, parley.GetPolicy{}); err == nil && r.Policy.PushHosts == "" {
		fmt.Fprintln(q.Stderr, "warning: nobody is notified, because notifications are off: "+
			"an administrator turns them on with 'parley admin policy push-hosts'")
	}
}

// awaitResolution waits for a message that confirms or redacts the urgent message id, and returns
// it.
func awaitResolution(ctx context.Context, s parley.Service, user string, id parley.MessageID) (parley.Message, error) {
	for m, err := range s.Watch(ctx, user, id) {
		kind := m.Attributes.Kind()
		resolves := kind == parley.KindConfirm || kind == parley.KindRedaction
		if err != nil || resolves && m.Attributes.Get(parley.AttrRe) == id.String() {
			return m, err
		}
	}
	return parley.Message{}, ctx.Err()
}

func newConfirmCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "confirm ROOM|USER [MESSAGE]",
		Short: "Confirm an urgent message, so that its reminders stop",
		Long: `Confirm says that you take care of an urgent message. Its reminders stop for
everybody, and all its readers see who has confirmed it.

Without an ID, it confirms the newest urgent message of the last day that has no
confirmation. 'parley history --ids' shows the IDs.`,
		Example: "  parley confirm '#ops' --user ann",
		Args:    cobra.MatchAll(cli.MinArgs(cli.RoomArg+" or the user's name"), cli.MaxArgs(2)),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var m parley.Message
			if len(args) == 2 {
				if m.ID, err = parley.ParseMessageID(args[1]); err != nil {
					return cli.Usagef("%s", parley.Refusal(err).Detail)
				}
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) (err error) {
				what := m.ID.String()
				if len(args) == 1 {
					if m, err = lastUnconfirmed(ctx, c, args[0], user); err != nil {
						return err
					}
					what = cli.FormatMessage(m, cli.Escape)
				}
				confirm := parley.MakeAttributes(map[string]string{
					parley.AttrKind: parley.KindConfirm,
					parley.AttrRe:   m.ID.String(),
				})
				_, err = s.Do(ctx, parley.Send{From: user, To: args[0], Attributes: confirm})
				return q.PrintResult(err, map[string]any{"to": args[0], "id": m.ID}, "confirmed %s", what)
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// lastUnconfirmed returns the newest urgent message of the last day that has no confirmation.
func lastUnconfirmed(ctx context.Context, s parley.Service, conversation, user string) (parley.Message, error) {
	confirmed, hint := make(map[string]bool), ""
	for m, err := range newestFirst(ctx, s, conversation, user) {
		if err == nil && time.Since(m.Time) > 24*time.Hour {
			break
		}
		if err != nil || m.Attributes.Urgent() && !confirmed[m.ID.String()] {
			return m, err
		}
		if m.Attributes.Kind() == parley.KindConfirm {
			confirmed[m.Attributes.Get(parley.AttrRe)] = true
			hint = cmp.Or(hint, ": "+m.From+" has confirmed the last one")
		}
	}
	return parley.Message{}, parley.Errorf(parley.CodeBadRequest,
		"no urgent message in %s waits for a confirmation%s", conversation, hint).
		WithReason(parley.ReasonNoSuchUrgentMessage)
}
