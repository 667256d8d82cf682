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
	"github.com/parley-chat/parley/internal/pause"
)

// How long 'parley send --urgent' waits for the answers of push services.
const (
	waitForAll = 2 * time.Second // once somebody has been notified
	// waitForFirst is longer than the cluster takes to find that a push service is down. Otherwise a
	// script would not learn that nobody can be reached.
	waitForFirst = 30 * time.Second
)

// sendUrgent sends an urgent message and prints its report. If wait is positive, it waits up to that long
// for a confirmation first.
func sendUrgent(q *cli.ClientCmd, cmd *cobra.Command, m draft, wait time.Duration) error {
	return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
		m.From = user
		m.Attributes = parley.MakeAttributes(map[string]string{parley.AttrUrgent: "true"})
		sent, err := sendDraft(ctx, q, cmd, c, s, m)
		if err != nil {
			return err
		}
		warnIfNotificationsOff(ctx, q, c)
		if sent.Unreachable || sent.Message == 0 {
			return printWithoutReport(q, m.To, sent, wait)
		}
		follower := reportFollower{q, c, parley.GetReport{Conversation: m.To, ID: sent.Message, By: user}}
		var report *parley.Report
		if wait > 0 { // --timeout is for each request, not for the waiting
			report, err = follower.awaitEnd(cmd.Context(), wait)
		} else {
			report, err = follower.awaitAnswers(cmd.Context())
		}
		if err != nil {
			return fmt.Errorf("the message is sent, but its report cannot be read: %w", err)
		}
		if wait > 0 && report.State == parley.UrgentOpen { // awaitEnd has shown the report
			err = q.PrintResult(nil, newJSONReport(report), "Nobody has confirmed within %v. The message is still open.", wait)
		} else {
			err = printReport(q, report)
		}
		switch {
		case wait > 0 && report.State != parley.UrgentConfirmed:
			return exitWith(cli.ExitUnconfirmed, err)
		case !report.Reachable && (report.Alerts == 0 || report.State == parley.UrgentOpen): // a flapping alert pages later
			return exitWith(cli.ExitUnreachable, err)
		}
		return err
	})
}

// printWithoutReport ends sendUrgent for a webhook's alert that reaches nobody, or has no message whose report
// could be followed. The session has printed the warning that says why.
func printWithoutReport(q *cli.ClientCmd, room string, sent parley.Result, wait time.Duration) error {
	out := map[string]any{"to": room, "reachable": !sent.Unreachable, "warning": sent.Warning}
	if sent.Message != 0 {
		out["id"] = sent.Message
	}
	switch {
	case sent.Unreachable:
		return exitWith(cli.ExitUnreachable, q.PrintResult(nil, out, "sent to %s, but no device is notified", cli.Escape(room)))
	case wait > 0:
		return exitWith(cli.ExitUnconfirmed,
			q.PrintResult(nil, out, "alert sent to %s, but without a message its confirmation cannot be awaited", cli.Escape(room)))
	}
	return q.PrintResult(nil, out, "alert sent to %s", cli.Escape(room))
}

// exitWith returns the error that sets an exit status, unless printing has failed with err.
func exitWith(status int, err error) error {
	if err != nil {
		return err
	}
	return &cli.QuietError{Code: status}
}

func warnIfNotificationsOff(ctx context.Context, q *cli.ClientCmd, s parley.Service) {
	if r, err := parley.Ask(ctx, s, parley.GetPolicy{}); err == nil && r.Policy.PushHosts == "" {
		fmt.Fprintln(q.Stderr, "warning: no device is notified, because notifications are off: "+
			"an administrator turns them on with 'parley admin policy push-hosts'")
	}
}

// reportFollower polls the report of an urgent message. A watch would not do, because a token that can only
// send has none.
type reportFollower struct {
	cmd    *cli.ClientCmd
	client *client.Client
	query  parley.GetReport
}

// poll reads the report until done returns true, or the message has ended.
func (f reportFollower) poll(ctx context.Context, done func(r *parley.Report, waited time.Duration) bool) (*parley.Report, error) {
	began := time.Now()
	for attempt := 1; ; attempt++ {
		asking, cancel := f.cmd.WithTimeout(ctx, f.client)
		report, err := getReport(asking, f.client, f.query)
		cancel()
		if err != nil || report.State != parley.UrgentOpen || done(report, time.Since(began)) {
			return report, err
		}
		if !pause.For(ctx, pause.Backoff(attempt, 10*time.Millisecond, time.Second/2)) {
			return nil, ctx.Err()
		}
	}
}

// awaitAnswers returns the report when the push services have answered, or have had enough time.
func (f reportFollower) awaitAnswers(ctx context.Context) (*parley.Report, error) {
	return f.poll(ctx, func(r *parley.Report, waited time.Duration) bool {
		return r.Counts[parley.RecipientPending] == 0 ||
			r.Counts[parley.RecipientSent] > 0 && waited >= waitForAll ||
			waited >= waitForFirst
	})
}

// awaitEnd returns the report when the message has ended, or after wait. It shows each change meanwhile.
func (f reportFollower) awaitEnd(ctx context.Context, wait time.Duration) (*parley.Report, error) {
	fmt.Fprintf(f.cmd.Stderr, "waiting up to %v for a confirmation\n", wait)
	shown := ""
	return f.poll(ctx, func(r *parley.Report, waited time.Duration) bool {
		if text := reportText(r); text != shown {
			fmt.Fprintln(f.cmd.Stderr, text)
			shown = text
		}
		return waited >= wait
	})
}

func getReport(ctx context.Context, s parley.Service, q parley.GetReport) (*parley.Report, error) {
	r, err := parley.Ask(ctx, s, q)
	if err != nil {
		return nil, err
	}
	return &r.Reports[0], nil
}

// reportText returns the wording of a report, safe to print.
func reportText(r *parley.Report) string { return cli.Escape(r.Text(time.Local)) }

func printReport(q *cli.ClientCmd, r *parley.Report) error {
	return q.PrintResult(nil, newJSONReport(r), "%s", reportText(r))
}

// jsonReport is a report in the output of --json.
type jsonReport struct {
	To   string           `json:"to"` // the room, or the other user
	ID   parley.MessageID `json:"id"`
	From string           `json:"from"`
	Body string           `json:"body"`
	parley.Outcome
	Confirmed   bool                           `json:"confirmed"`
	Reachable   bool                           `json:"reachable"`
	Recipients  []jsonRecipient                `json:"recipients"`
	Counts      map[parley.RecipientStatus]int `json:"counts"`
	Escalated   bool                           `json:"escalated"`
	EscalatesAt time.Time                      `json:"escalates_at,omitzero"`
	Text        string                         `json:"text"`
	Alerts      int                            `json:"alerts,omitempty"` // only of a webhook
}

type jsonRecipient struct {
	User   string                 `json:"user"`
	Status parley.RecipientStatus `json:"status"`
}

func newJSONReport(r *parley.Report) jsonReport {
	out := jsonReport{
		To: r.Conversation, ID: r.Message.ID, From: r.Message.From, Body: r.Message.Body,
		Outcome: r.Outcome, Confirmed: r.State == parley.UrgentConfirmed,
		Reachable: r.Reachable, Recipients: []jsonRecipient{}, Counts: r.Counts,
		Escalated: r.Escalated, EscalatesAt: r.EscalatesAt, Text: r.Text(time.Local), Alerts: r.Alerts,
	}
	for _, to := range r.Recipients {
		out.Recipients = append(out.Recipients, jsonRecipient{to.User, to.Status})
	}
	return out
}

// parseUrgentArgs parses the arguments ROOM|USER [MESSAGE]. Without an ID, the cluster chooses the message.
func parseUrgentArgs(args []string) (q parley.GetReport, err error) {
	q.Conversation = args[0]
	if len(args) == 2 {
		if q.ID, err = parley.ParseMessageID(args[1]); err != nil {
			return q, cli.Usagef("%s", parley.Refusal(err).Detail)
		}
	}
	return q, nil
}

func newReportCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "report ROOM|USER [MESSAGE]",
		Short: "Show whom an urgent message has reached",
		Long: `Report shows who was notified of an urgent message, who was not and why, and how the
message has ended.

Without an ID, it takes the newest open one, or else the newest. One that is meant for you
comes first. 'parley history --ids' shows the IDs.`,
		Example: "  parley report '#ops' --user ann",
		Args:    cobra.MatchAll(cli.MinArgs(cli.RoomArg+" or the user's name"), cli.MaxArgs(2)),
		RunE: func(cmd *cobra.Command, args []string) error {
			query, err := parseUrgentArgs(args)
			if err != nil {
				return err
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, _ cli.Session) error {
				query.By = user
				r, err := getReport(ctx, c, query)
				if err != nil {
					return err
				}
				if !q.JSON {
					if err := cli.PrintLine(q.Stdout, r.Message.Time, describeUrgent(*r.Message)); err != nil {
						return err
					}
				}
				return printReport(q, r)
			})
		},
	}
	q.AddReadFlags(cmd)
	return cmd
}

func newConfirmCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "confirm ROOM|USER [MESSAGE]",
		Short: "Confirm an urgent message, so that its reminders stop",
		Long: `Confirm says that you take care of an urgent message. Its reminders stop for
everybody, and all its readers see who has confirmed it. If you have sent it yourself,
it is canceled instead. If you are only invited to its room, you join the room.

Without an ID, it takes the newest open one. One that is meant for you comes first.
'parley history --ids' shows the IDs. Of a webhook, it takes all alerts that page you, or
those of the given message. 'parley alerts confirm' lets you choose them.`,
		Example: "  parley confirm '#ops' --user ann",
		Args:    cobra.MatchAll(cli.MinArgs(cli.RoomArg+" or the user's name"), cli.MaxArgs(2)),
		RunE: func(cmd *cobra.Command, args []string) error {
			query, err := parseUrgentArgs(args)
			if err != nil {
				return err
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
				query.By = user
				alarm, err := findUrgent(ctx, c, query)
				if err != nil {
					return err
				}
				verb, err := confirmAlarm(ctx, s, alarm, user)
				out := map[string]any{"to": args[0], "id": alarm.Message.ID, "state": verb}
				return q.PrintResult(err, out, "%s %s", verb, describeUrgent(*alarm.Message))
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// findUrgent returns what a query names for a confirmation. Of a message whose report is
// forgotten, it has only the ID.
func findUrgent(ctx context.Context, svc parley.Service, q parley.GetReport) (*parley.Alarm, error) {
	r, err := getReport(ctx, svc, q)
	switch {
	case err == nil && q.ID == 0 && r.State != parley.UrgentOpen:
		return nil, parley.Errorf(parley.CodeBadRequest, "no urgent message in %s waits for a confirmation; the last one: %v",
			q.Conversation, r.Outcome).WithReason(parley.ReasonNoSuchUrgentMessage)
	case q.ID != 0 && parley.ReasonOf(err) == parley.ReasonNoSuchReport:
		return &parley.Alarm{Conversation: q.Conversation, Message: &parley.Message{ID: q.ID}}, nil
	case err != nil:
		return nil, err
	}
	return &r.Alarm, nil
}

// confirmAlarm confirms what an alarm is about, or cancels it if it is the user's own message. It returns
// which of the two it has done.
func confirmAlarm(ctx context.Context, s cli.Session, a *parley.Alarm, user string) (parley.UrgentState, error) {
	_, err := s.Do(ctx, a.Confirmation(user))
	if name.Same(a.Message.From, user) {
		return parley.UrgentCanceled, err
	}
	return parley.UrgentConfirmed, err
}

// describeUrgent returns an urgent message as one line, or its ID if nothing else is known.
func describeUrgent(m parley.Message) string {
	if m.From == "" {
		return m.ID.String()
	}
	return cli.FormatMessage(m, oneLine)
}

// oneLine makes a text safe to print, with a single space for each run of line breaks and other white space.
func oneLine(text string) string { return cli.Escape(strings.Join(strings.Fields(text), " ")) }
