package chat

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func newSendCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var from, file string
	var urgent bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "send USER|ROOM [TEXT...]",
		Short: "Send a message to a user or a room",
		Long: `Send sends a message to a user, or to all members of a room ('#ops'). The words of the
text are joined by single spaces. Without a text, or with '-', send reads it from
standard input and removes a newline at its end. An empty text is an error.

With --file, the message has an image or another file, and needs no text. The GPS
location is removed from a photo before it is sent.

If there is no answer, the exit status is 3, and the error says whether the message was
not sent, or may still be delivered.

An urgent message notifies each minute until somebody confirms it, for 30 minutes at most.
In a room, it notifies those whom it names with @name, or else the member who is on call,
and later all members. Send prints who was notified, who was not, and why. The exit status
is 5 if nobody at all can be reached. With --wait, it is 0 after a confirmation, and 4
without one. With a webhook's token, the message is an alert: it pages until somebody
confirms it, and the status is 5 at once if it notifies no device.`,
		Example: "  parley send '#ops' 'db-1 is down' --urgent --wait 5m || parley send boss 'nobody answers' --urgent",
		Args:    cli.MinArgs("the user's name, or " + cli.RoomArg + ","),
		RunE: func(cmd *cobra.Command, args []string) error {
			words, hasFile := args[1:], cmd.Flags().Changed("file")
			if hasFile && len(words) == 0 {
				words = []string{""}
			}
			if file == "-" && len(words) == 1 && words[0] == "-" {
				return cli.Usagef("standard input can have either the text or the file")
			}
			text, err := textToSend(a.Stdin, words)
			if err != nil {
				return err
			}
			m := draft{Send: parley.Send{From: cmp.Or(from, q.Login.User), To: args[0], Body: text}}
			if hasFile {
				q.Login.User = cmp.Or(q.Login.User, from) // uploads need a login
				if m.file, m.fileName, err = openFile(a, file); err != nil {
					return q.ReportJSON(q.JSON, err)
				}
				defer m.file.Close()
			} else if strings.TrimSpace(text) == "" {
				return cli.Usagef("parley send: the text is empty, so nothing was sent")
			}
			switch {
			case wait < 0 || wait > 0 && !urgent:
				return cli.Usagef("--wait needs --urgent, and a time such as 5m")
			case urgent:
				return sendUrgent(q, cmd, m, wait)
			}
			// Anonymous clients can send plain direct messages, but files and rooms need a user.
			if hasFile || from == "" && strings.HasPrefix(args[0], "#") {
				if err := q.RequireUser(); err != nil {
					return err
				}
			}
			return q.Run(cmd, nil, func(ctx context.Context, c *client.Client, s cli.Session) error {
				res, err := sendDraft(ctx, q, cmd, c, s, m)
				return q.PrintResult(err, map[string]any{"to": args[0], "id": res.Message}, "sent to %s", cli.Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().BoolVar(&urgent, "urgent", false,
		"notify each minute until somebody confirms the message; needs a login")
	cmd.Flags().DurationVar(&wait, "wait", 0, "with --urgent: maximum `time` to wait for a confirmation")
	cmd.Flags().StringVar(&from, "from", "", "`name` of the sender (default: --user)")
	cmd.Flags().StringVar(&file, "file", "", "`file` to send with the message, or - for standard input")
	return cmd
}

// textToSend returns the message body: the words joined by spaces or, if there are none or only
// "-", standard input.
func textToSend(stdin io.Reader, words []string) (string, error) {
	if len(words) > 0 && !(len(words) == 1 && words[0] == "-") {
		return strings.Join(words, " "), nil
	}
	if len(words) == 0 && cli.IsTerminal(stdin) {
		return "", cli.Usagef("parley send: the text is missing")
	}
	b, err := io.ReadAll(io.LimitReader(stdin, cli.MaxText+1))
	if err != nil {
		return "", err
	}
	if len(b) > cli.MaxText {
		return "", fmt.Errorf("the text is longer than %d bytes", cli.MaxText)
	}
	return strings.TrimSuffix(string(b), "\n"), nil
}
