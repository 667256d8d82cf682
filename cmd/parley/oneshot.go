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

// question has the flags and the output of a one-shot command.
type question struct {
	*app
	remote
	json bool
}

func (q *question) add(cmd *cobra.Command) {
	q.remote.add(cmd, timeoutUsage)
	cmd.Flags().BoolVar(&q.json, "json", false, "print one JSON object")
}

// answer returns err if it is not nil. Otherwise, it prints the answer: obj with --json, or the line.
func (q *question) answer(err error, obj any, format string, args ...any) error {
	if err != nil {
		return err
	}
	if q.json {
		return printJSON(q.stdout, obj)
	}
	_, err = fmt.Fprintf(q.stdout, format+"\n", args...)
	return err
}

// ask runs f against the cluster. With --json, it also prints a failure as JSON.
func (q *question) ask(cmd *cobra.Command, change func(*client.Config), f func(context.Context, *client.Client, session) error) error {
	return q.withJSON(q.json, q.use(cmd.Context(), change, f))
}

func newCreateCmd(a *app) *cobra.Command {
	q := &question{app: a}
	var inviteFile string
	cmd := &cobra.Command{
		Use:   "create USER",
		Short: "Create a user",
		Long: `Create creates a user. The password is in PARLEY_PASSWORD or --password-file. On a
terminal, create asks for a password if the cluster requires one. An invitation code
is in PARLEY_INVITE or --invite-file.

If --user names somebody else, PARLEY_PASSWORD is the password of that user. Then the
password of the new user is in PARLEY_NEW_PASSWORD.`,
		Args: exactly("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			user := parley.CreateUser{Name: args[0]}
			var err error
			file, env := q.login.passwordFile, passwordEnv
			if q.login.user != "" && !name.Same(q.login.user, user.Name) {
				file, env = "", newPasswordEnv
			}
			if user.Password, err = secret(file, env); err != nil {
				return err
			}
			if user.Invite, err = secret(inviteFile, inviteEnv); err != nil {
				return err
			}
			return q.ask(cmd, anonymous, func(ctx context.Context, c *client.Client, s session) error {
				if err := q.askPassword(ctx, c, &user, env); err != nil {
					return err
				}
				res, err := s.Do(ctx, user)
				switch {
				case parley.CodeOf(err) == parley.CodePasswordNeeded:
					err = fmt.Errorf("%w; set %s", err, env)
				case err == nil && env == newPasswordEnv && user.Password == "":
					fmt.Fprintf(q.stderr, "parley: %s has no password, because %s is not set\n", visible(user.Name), env)
				}
				return q.answer(err, map[string]any{"user": args[0], "incarnation": res.Incarnation}, "created %s", visible(args[0]))
			})
		},
	}
	q.add(cmd)
	cmd.Flags().StringVar(&inviteFile, "invite-file", "", "`file` with an invitation code (default: PARLEY_INVITE)")
	return cmd
}

// anonymous makes a client that does not log in.
func anonymous(c *client.Config) { c.Credentials = client.Static(parley.Credentials{}) }

// askPassword asks for the password of a new user on a terminal, if the cluster requires
// one and none is given.
func (q *question) askPassword(ctx context.Context, c *client.Client, user *parley.CreateUser, env string) error {
	if user.Password != "" || q.login.ask == nil {
		return nil
	}
	r, err := c.Get(ctx, parley.GetPolicy{})
	if err != nil || r.Policy == nil || r.Policy.Auth == parley.AuthOpen {
		return err
	}
	user.Password, err = q.login.newPassword("Password for "+visible(user.Name)+": ", "", env)
	return err
}

func newDeleteCmd(a *app) *cobra.Command {
	q := &question{app: a}
	cmd := &cobra.Command{
		Use:   "delete USER",
		Short: "Delete a user and its mail",
		Args:  exactly("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.ask(cmd, nil, func(ctx context.Context, _ *client.Client, s session) error {
				_, err := s.Do(ctx, parley.DeleteUser{Name: args[0]})
				return q.answer(err, map[string]any{"user": args[0]}, "deleted %s", visible(args[0]))
			})
		},
	}
	q.add(cmd)
	return cmd
}

func newListCmd(a *app) *cobra.Command {
	q := &question{app: a}
	cmd := &cobra.Command{
		Use:   "list [PATTERN]",
		Short: "List all users, or those that match a regular expression",
		Args:  atMost(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			pattern := strings.Join(args, "")
			return q.ask(cmd, nil, func(ctx context.Context, c *client.Client, _ session) error {
				names, err := listUsers(ctx, c, pattern)
				if err != nil {
					return err
				}
				if q.json {
					return printJSON(q.stdout, map[string][]string{"users": names})
				}
				return printNames(q.stdout, names)
			})
		},
	}
	q.add(cmd)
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

// printNames prints a name on each line.
func printNames(w io.Writer, names []string) error {
	var b strings.Builder
	for _, name := range names {
		b.WriteString(visible(name) + "\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// maxText is the maximum size of a message from stdin. The limit of the cluster is
// usually lower.
const maxText = 16 << 20

func newSendCmd(a *app) *cobra.Command {
	q := &question{app: a}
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
		Args:    atLeast("the user's name, or " + aRoom + ","),
		RunE: func(cmd *cobra.Command, args []string) error {
			words, hasFile := args[1:], cmd.Flags().Changed("file")
			if hasFile && len(words) == 0 {
				words = []string{""}
			}
			if file == "-" && len(words) == 1 && words[0] == "-" {
				return usagef("standard input can have either the text or the file")
			}
			text, err := textToSend(a.stdin, words)
			if err != nil {
				return err
			}
			m := draft{Send: parley.Send{From: cmp.Or(from, q.login.user), To: args[0], Body: text}}
			if hasFile {
				q.login.user = cmp.Or(q.login.user, from) // a file belongs to a user
				if m.file, m.name, err = a.openFile(file); err != nil {
					return q.withJSON(q.json, err)
				}
				defer m.file.Close()
			} else if strings.TrimSpace(text) == "" {
				return usagef("parley send: the text is empty, so nothing was sent")
			}
			switch {
			case wait < 0 || wait > 0 && !urgent:
				return usagef("--wait needs --urgent, and a time such as 5m")
			case urgent:
				return q.sendUrgent(cmd, m, wait)
			}
			if hasFile || from == "" && strings.HasPrefix(args[0], "#") { // anybody can send to a user
				if err := q.needUser(); err != nil {
					return err
				}
			}
			return q.ask(cmd, nil, func(ctx context.Context, c *client.Client, s session) error {
				res, err := q.send(ctx, cmd, c, s, m)
				return q.answer(err, map[string]any{"to": args[0], "id": res.Message}, "sent to %s", visible(args[0]))
			})
		},
	}
	q.add(cmd)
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
	if len(words) == 0 && isTerminal(stdin) {
		return "", usagef("parley send: the text is missing")
	}
	b, err := io.ReadAll(io.LimitReader(stdin, maxText+1))
	if err != nil {
		return "", err
	}
	if len(b) > maxText {
		return "", fmt.Errorf("the text is longer than %d bytes", maxText)
	}
	return strings.TrimSuffix(string(b), "\n"), nil
}
