package chat

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func newPasswdCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var newFile string
	cmd := &cobra.Command{
		Use:   "passwd [USER]",
		Short: "Change a user's password",
		Long: `Passwd changes the password of a user. You type both passwords, or they come from
PARLEY_PASSWORD and PARLEY_NEW_PASSWORD. All logins with the old password end. Tokens
stay valid until 'parley token revoke'.

While the cluster is open, a user without a password can get one. Then leave the
current password empty.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				q.Login.User = args[0]
			}
			if q.Login.User == "" {
				return cli.Usagef("parley passwd: the user is missing")
			}
			who, err := q.Credentials()
			if err != nil {
				return err
			}
			next, err := q.Login.NewPassword("New password: ", newFile, cli.NewPasswordEnv)
			if err != nil {
				return err
			}
			change := parley.SetPassword{User: who.User, Current: who.Password, New: next}
			logIn := func(cfg *client.Config) { cfg.Credentials = client.Static(*who) }
			return q.Run(cmd, logIn, func(ctx context.Context, _ *client.Client, s cli.Session) error {
				_, err := s.Do(ctx, change)
				return q.PrintResult(err, map[string]any{"user": who.User}, "password of %s changed", cli.Escape(who.User))
			})
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().StringVar(&newFile, "new-password-file", "",
		"`file` with the new password, instead of PARLEY_NEW_PASSWORD")
	return cmd
}
