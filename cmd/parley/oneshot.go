package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/name"
)

// ClientCmd has the flags and the output of a one-shot command.
type ClientCmd struct {
	*App
	Remote
	JSON bool
}

func (q *ClientCmd) AddFlags(cmd *cobra.Command) {
	q.Remote.AddFlags(cmd, TimeoutUsage)
	cmd.Flags().BoolVar(&q.JSON, "json", false, "print one JSON object")
}

// PrintResult returns err if it is not nil. Otherwise, it prints the answer: obj with --json, or the line.
func (q *ClientCmd) PrintResult(err error, obj any, format string, args ...any) error {
	if err != nil {
		return err
	}
	if q.JSON {
		return PrintJSON(q.Stdout, obj)
	}
	_, err = fmt.Fprintf(q.Stdout, format+"\n", args...)
	return err
}

// Run runs f against the cluster. With --json, it also prints a failure as JSON.
func (q *ClientCmd) Run(cmd *cobra.Command, change func(*client.Config), f func(context.Context, *client.Client, Session) error) error {
	return q.ReportJSON(q.JSON, q.withClient(cmd.Context(), change, f))
}

func newCreateCmd(a *App) *cobra.Command {
	q := &ClientCmd{App: a}
	var inviteFile string
	cmd := &cobra.Command{
		Use:   "create USER",
		Short: "Create a user",
		Long: `Create creates a user. The password is in PARLEY_PASSWORD or --password-file. On a
terminal, create asks for a password if the cluster requires one. An invitation code
is in PARLEY_INVITE or --invite-file.

If --user names somebody else, PARLEY_PASSWORD is the password of that user. Then the
password of the new user is in PARLEY_NEW_PASSWORD.`,
		Args: ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			user := parley.CreateUser{Name: args[0]}
			var err error
			file, env := q.Login.PasswordFile, PasswordEnv
			if q.Login.User != "" && !name.Same(q.Login.User, user.Name) {
				file, env = "", NewPasswordEnv
			}
			if user.Password, err = ReadSecret(file, env); err != nil {
				return err
			}
			if user.Invite, err = ReadSecret(inviteFile, InviteEnv); err != nil {
				return err
			}
			return q.Run(cmd, anonymous, func(ctx context.Context, c *client.Client, s Session) error {
				if err := askPassword(ctx, q, c, &user, env); err != nil {
					return err
				}
				res, err := s.Do(ctx, user)
				switch {
				case parley.CodeOf(err) == parley.CodePasswordNeeded:
					err = fmt.Errorf("%w; set %s", err, env)
				case err == nil && env == NewPasswordEnv && user.Password == "":
					fmt.Fprintf(q.Stderr, "parley: %s has no password, because %s is not set\n", Escape(user.Name), env)
				}
				return q.PrintResult(err, map[string]any{"user": args[0], "incarnation": res.Incarnation}, "created %s", Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().StringVar(&inviteFile, "invite-file", "", "`file` with an invitation code (default: PARLEY_INVITE)")
	return cmd
}

// anonymous makes a client that does not log in.
func anonymous(c *client.Config) { c.Credentials = client.Static(parley.Credentials{}) }

// askPassword asks for the password of a new user on a terminal, if the cluster requires
// one and none is given.
func askPassword(ctx context.Context, q *ClientCmd, c *client.Client, user *parley.CreateUser, env string) error {
	if user.Password != "" || q.Login.Prompt == nil {
		return nil
	}
	r, err := c.Get(ctx, parley.GetPolicy{})
	if err != nil || r.Policy == nil || r.Policy.Auth == parley.AuthOpen {
		return err
	}
	user.Password, err = q.Login.NewPassword("Password for "+Escape(user.Name)+": ", "", env)
	return err
}

func newDeleteCmd(a *App) *cobra.Command {
	q := &ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "delete USER",
		Short: "Delete a user and its mail",
		Args:  ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.Run(cmd, nil, func(ctx context.Context, _ *client.Client, s Session) error {
				_, err := s.Do(ctx, parley.DeleteUser{Name: args[0]})
				return q.PrintResult(err, map[string]any{"user": args[0]}, "deleted %s", Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

func newListCmd(a *App) *cobra.Command {
	q := &ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "list [PATTERN]",
		Short: "List all users, or those that match a regular expression",
		Args:  MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			pattern := strings.Join(args, "")
			return q.Run(cmd, nil, func(ctx context.Context, c *client.Client, _ Session) error {
				names, err := listUsers(ctx, c, pattern)
				if err != nil {
					return err
				}
				if q.JSON {
					return PrintJSON(q.Stdout, map[string][]string{"users": names})
				}
				return PrintNames(q.Stdout, names)
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// listUsers returns the names of all users that match.
func listUsers(ctx context.Context, s parley.Service, pattern string) ([]string, error) {
	return listNames(ctx, s, func(after string) parley.Query { return parley.Users{Pattern: pattern, After: after} })
}

// listNames returns the names of all pages. page is the query for the page after a name.
func listNames(ctx context.Context, s parley.Service, page func(after string) parley.Query) ([]string, error) {
	names := []string{}
	for after := ""; ; after = names[len(names)-1] {
		res, err := parley.Ask(ctx, s, page(after))
		if err != nil {
			return nil, err
		}
		names = append(names, res.Names...)
		if !res.More || len(res.Names) == 0 {
			return names, nil
		}
	}
}

// PrintNames prints a name on each line.
func PrintNames(w io.Writer, names []string) error {
	var b strings.Builder
	for _, name := range names {
		b.WriteString(Escape(name) + "\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// MaxText is the maximum size of a message from stdin. The limit of the cluster is
// usually lower.
const MaxText = 16 << 20

func newSendCmd(a *App) *cobra.Command {
	q := &ClientCmd{App: a}
	var from, file string
	var urgent bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "send USER|ROOM [TEXT...]",
		Short: "Send a message to a user or a room",
		Long: `Send sends a message to a user, or to all members of a room ('#ops'). The words of the
text are joined by single spaces. Without a text, or with '-', send reads it from
standard input and removes a newline at its end. An empty text is an error.

With --file, the message has a picture or another file, and needs no text. A photograph
loses its place (GPS) before it is sent.

If there is no answer, the exit status is 3, and the error says whether the message was
not sent, or may still be delivered.

An urgent message rings on the devices of its readers each minute, until one of them runs
'parley confirm' or presses a button, for 30 minutes at most. If it calls members with
@name, it rings only for them. With --wait, the exit status is 0 after a confirmation,
and 4 without one.`,
		Example: "  parley send '#ops' 'db-1 is down' --urgent --wait 5m || parley send boss 'nobody answers' --urgent",
		Args:    MinArgs("the user's name, or " + RoomArg + ","),
		RunE: func(cmd *cobra.Command, args []string) error {
			words, hasFile := args[1:], cmd.Flags().Changed("file")
			if hasFile && len(words) == 0 {
				words = []string{""}
			}
			if file == "-" && len(words) == 1 && words[0] == "-" {
				return Usagef("standard input can have either the text or the file")
			}
			text, err := textToSend(a.Stdin, words)
			if err != nil {
				return err
			}
			m := draft{Send: parley.Send{From: cmp.Or(from, q.Login.User), To: args[0], Body: text}}
			if hasFile {
				q.Login.User = cmp.Or(q.Login.User, from) // a file belongs to a user
				if m.file, m.name, err = openFile(a, file); err != nil {
					return q.ReportJSON(q.JSON, err)
				}
				defer m.file.Close()
			} else if strings.TrimSpace(text) == "" {
				return Usagef("parley send: the text is empty, so nothing was sent")
			}
			switch {
			case wait < 0 || wait > 0 && !urgent:
				return Usagef("--wait needs --urgent, and a time such as 5m")
			case urgent:
				return sendUrgent(q, cmd, m, wait)
			}
			if hasFile || from == "" && strings.HasPrefix(args[0], "#") { // anybody can send to a user
				if err := q.RequireUser(); err != nil {
					return err
				}
			}
			return q.Run(cmd, nil, func(ctx context.Context, c *client.Client, s Session) error {
				res, err := sendDraft(ctx, q, cmd, c, s, m)
				return q.PrintResult(err, map[string]any{"to": args[0], "id": res.Message}, "sent to %s", Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().BoolVar(&urgent, "urgent", false, "ring until somebody confirms the message; needs a login")
	cmd.Flags().DurationVar(&wait, "wait", 0, "with --urgent: maximum `time` to wait for a confirmation")
	cmd.Flags().StringVar(&from, "from", "", "`name` of the sender (default: --user)")
	cmd.Flags().StringVar(&file, "file", "", "`file` to send with the message, or - for standard input")
	return cmd
}

func textToSend(stdin io.Reader, words []string) (string, error) {
	if len(words) > 0 && !(len(words) == 1 && words[0] == "-") {
		return strings.Join(words, " "), nil
	}
	if len(words) == 0 && IsTerminal(stdin) {
		return "", Usagef("parley send: the text is missing")
	}
	b, err := io.ReadAll(io.LimitReader(stdin, MaxText+1))
	if err != nil {
		return "", err
	}
	if len(b) > MaxText {
		return "", fmt.Errorf("the text is longer than %d bytes", MaxText)
	}
	return strings.TrimSuffix(string(b), "\n"), nil
}
