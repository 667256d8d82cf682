package chat

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/name"
)

func newCreateCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var inviteFile string
	cmd := &cobra.Command{
		Use:   "create USER",
		Short: "Create a user",
		Long: `Create creates a user. The password is in PARLEY_PASSWORD or --password-file. On a
terminal, create asks for a password if the cluster requires one. An invitation code
is in PARLEY_INVITE or --invite-file.

If --user names somebody else, PARLEY_PASSWORD is the password of that user. Then the
password of the new user is in PARLEY_NEW_PASSWORD.`,
		Args: cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			user := parley.CreateUser{Name: args[0]}
			var err error
			file, env := q.Login.PasswordFile, cli.PasswordEnv
			if q.Login.User != "" && !name.Same(q.Login.User, user.Name) {
				file, env = "", cli.NewPasswordEnv
			}
			if user.Password, err = cli.ReadSecret(file, env); err != nil {
				return err
			}
			if user.Invite, err = cli.ReadSecret(inviteFile, cli.InviteEnv); err != nil {
				return err
			}
			return q.Run(cmd, anonymous, func(ctx context.Context, c *client.Client, s cli.Session) error {
				if err := askPassword(ctx, q, c, &user, env); err != nil {
					return err
				}
				res, err := s.Do(ctx, user)
				switch {
				case parley.CodeOf(err) == parley.CodePasswordNeeded:
					err = fmt.Errorf("%w; set %s", err, env)
				case err == nil && env == cli.NewPasswordEnv && user.Password == "":
					fmt.Fprintf(q.Stderr, "parley: %s has no password, because %s is not set\n", cli.Escape(user.Name), env)
				}
				result := map[string]any{"user": args[0], "incarnation": res.Incarnation}
				return q.PrintResult(err, result, "created %s", cli.Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().StringVar(&inviteFile, "invite-file", "", "`file` with an invitation code (default: PARLEY_INVITE)")
	return cmd
}

// anonymous configures a client not to log in, whatever the flags say.
func anonymous(c *client.Config) { c.Credentials = client.Static(parley.Credentials{}) }

// askPassword asks for the password of a new user on a terminal, if the cluster requires
// one and none is given.
func askPassword(ctx context.Context, q *cli.ClientCmd, c *client.Client, user *parley.CreateUser, env string) error {
	if user.Password != "" || q.Login.Prompt == nil {
		return nil
	}
	r, err := c.Get(ctx, parley.GetPolicy{})
	if err != nil || r.Policy == nil || r.Policy.Auth == parley.AuthOpen {
		return err
	}
	user.Password, err = q.Login.NewPassword("Password for "+cli.Escape(user.Name)+": ", "", env)
	return err
}

func newDeleteCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "delete USER",
		Short: "Delete a user and its mail",
		Args:  cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.Run(cmd, nil, func(ctx context.Context, _ *client.Client, s cli.Session) error {
				_, err := s.Do(ctx, parley.DeleteUser{Name: args[0]})
				return q.PrintResult(err, map[string]any{"user": args[0]}, "deleted %s", cli.Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

func newListCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "list [PATTERN]",
		Short: "List all users, or those that match a regular expression",
		Args:  cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			pattern := strings.Join(args, "")
			return q.Run(cmd, nil, func(ctx context.Context, c *client.Client, _ cli.Session) error {
				names, err := listUsers(ctx, c, pattern)
				if err != nil {
					return err
				}
				if q.JSON {
					return q.PrintJSON(map[string][]string{"users": names})
				}
				return cli.PrintNames(q.Stdout, names)
			})
		},
	}
	q.AddReadFlags(cmd)
	return cmd
}

// listUsers returns the names of all users that match.
func listUsers(ctx context.Context, s parley.Service, pattern string) ([]string, error) {
	return listNames(ctx, s, func(after string) parley.Query { return parley.Users{Pattern: pattern, After: after} })
}

// listNames fetches all pages of a list of names. page must return the query for the page that
// follows a given name, or for the first page if the name is "".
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
