package admin

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// userCmds returns the commands for users, the policy, invitations and rooms.
func (r *adminCmd) userCmds() []*cobra.Command {
	return []*cobra.Command{
		r.policyCmd(), r.passwdCmd(), r.inviteCmd(), r.deleteCmd(), r.eraseCmd(), r.roomCmd(), r.usersCmd(), r.disableCmd(),
		r.promoteCmd(), r.demoteCmd(), r.resetCmd(),
		&cobra.Command{
			Use:   "enable USER",
			Short: "Let a disabled user log in again",
			Args:  cli.ExactArgs("the user's name"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runAction(cmd, r, adminapi.EnableUser, adminapi.UserName{User: args[0]}, r.showUser("enabled %s"))
			},
		},
		&cobra.Command{
			Use:   "tokens USER|ROOM",
			Short: "List a user's tokens, or a room's webhooks",
			Args:  cli.ExactArgs("the user's or the room's name"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runAction(cmd, r, adminapi.ListTokens, adminapi.UserName{User: args[0]}, func(t adminapi.Tokens) error {
					return cli.PrintTokens(r.Stdout, t.Tokens)
				})
			},
		},
		r.revokeCmd(),
	}
}

func (r *adminCmd) usersCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "users [PATTERN]",
		Short: "List users with their roles and devices: all, or those that match a pattern",
		Args:  cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			all := []adminapi.User{}
			for a := (adminapi.UserPattern{Pattern: strings.Join(args, "")}); ; {
				page, err := adminapi.ListUsers.Call(cmd.Context(), r.client(), a)
				if err != nil {
					return r.ReportJSON(r.json, err)
				}
				all = append(all, page.Users...)
				if page.Next == "" {
					break
				}
				a.After = page.Next
			}
			if r.json {
				return cli.PrintJSON(r.Stdout, adminapi.Users{Users: all})
			}
			w := tabwriter.NewWriter(r.Stdout, 0, 0, 2, ' ', 0)
			for _, u := range all {
				fmt.Fprintf(w, "%s\t%s\n", cli.Escape(u.Name), describeUser(u))
			}
			return w.Flush()
		},
	}
}

func describeUser(u adminapi.User) string {
	var is []string
	if u.Administrator {
		is = append(is, "administrator")
	}
	if u.Disabled {
		is = append(is, "disabled")
	}
	if u.SSOLinked {
		is = append(is, "single sign-on: "+cmp.Or(cli.Escape(u.SSOAddress), "no verified address"))
	} else if u.SSOAddress != "" {
		is = append(is, "SSO address: "+cli.Escape(u.SSOAddress))
	}
	if !u.Password {
		is = append(is, "no password")
	}
	if u.Tokens > 0 {
		is = append(is, fmt.Sprintf("tokens: %d", u.Tokens))
	}
	if u.WorkingDevice {
		is = append(is, fmt.Sprintf("devices: %d", u.Devices))
	} else if u.Devices > 0 {
		is = append(is, "no working device")
	}
	return cmp.Or(strings.Join(is, ", "), "-")
}

func (r *adminCmd) promoteCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "promote USER",
		Short: "Make a user an administrator",
		Long: `Promote makes a user an administrator. The user needs a password.

In the web client, an administrator makes invitations and password-reset links, disables
users, and allows notifications to browsers and to public ntfy hosts. With a reset link, an
administrator can take over the account of any user who is not an administrator.`,
		Args: cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runAction(cmd, r, adminapi.PromoteUser, adminapi.UserName{User: args[0]}, r.showUser("%s is an administrator"))
		},
	}
}

func (r *adminCmd) demoteCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "demote USER",
		Short: "Take the role from an administrator, which also ends their invitations and reset links",
		Args:  cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runAction(cmd, r, adminapi.DemoteUser, adminapi.UserName{User: args[0]}, r.showUser("%s is not an administrator"))
		},
	}
}

func (r *adminCmd) disableCmd() *cobra.Command {
	var webhooks bool
	cmd := &cobra.Command{
		Use:   "disable USER",
		Short: "Log a user out everywhere, and refuse its logins and tokens",
		Long: `Disable ends all logins of a user, and refuses new ones. The user keeps its mail and its
rooms, and 'parley admin enable' undoes the command.

Webhooks that the user has created keep working. Disable lists them, and --webhooks
revokes them, too.`,
		Args: cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request := adminapi.DisableRequest{User: args[0], RevokeWebhooks: webhooks}
			return runRestriction(cmd, r, adminapi.DisableUser, request, func(t adminapi.Tokens) error {
				fmt.Fprintf(r.Stdout, "disabled %s\n", cli.Escape(t.User))
				switch {
				case len(t.Tokens) == 0:
					return nil
				case t.Revoked:
					fmt.Fprintln(r.Stdout, "revoked webhooks:")
				default:
					fmt.Fprintln(r.Stdout, "webhooks that are still valid; revoke them with --webhooks:")
				}
				return cli.PrintTokens(r.Stdout, t.Tokens)
			})
		},
	}
	cmd.Flags().BoolVar(&webhooks, "webhooks", false, "also revoke the webhooks that the user has created")
	return cmd
}

func (r *adminCmd) roomCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "room",
		Short: "List and delete rooms, and give them owners",
		Args:  cli.OnlySubcommands,
		RunE:  cli.ShowHelp,
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "list [PATTERN]",
		Short: "List all rooms, also hidden ones, or those that match a regular expression",
		Args:  cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runAction(cmd, r, adminapi.ListRooms, adminapi.RoomPattern{Pattern: strings.Join(args, "")}, func(res adminapi.Rooms) error {
				return cli.PrintNames(r.Stdout, res.Rooms)
			})
		},
	}, &cobra.Command{
		Use:   "delete ROOM",
		Short: "Delete a room and its messages",
		Args:  cli.ExactArgs(cli.RoomArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runRestriction(cmd, r, adminapi.DeleteRoom, adminapi.RoomName{Room: args[0]}, func(res adminapi.RoomName) error {
				return r.printValue("deleted %s", res.Room)
			})
		},
	}, cli.NewGrantCmd(func(cmd *cobra.Command, room, user string, role parley.RoomRole) error {
		request := adminapi.Grant{Room: room, User: user, Role: role.String()}
		return runAction(cmd, r, adminapi.GrantRole, request, func(adminapi.Grant) error {
			_, err := fmt.Fprintf(r.Stdout, "%s: granted the role %s to %s\n", cli.Escape(room), role, cli.Escape(user))
			return err
		})
	}))
	return cmd
}

func (r *adminCmd) deleteCmd() *cobra.Command {
	var pattern string
	var yes bool
	cmd := &cobra.Command{
		Use:   "delete USER | --pattern RE2",
		Short: "Delete users and their mail",
		Long: `Delete deletes a user and its mail. With --pattern, it says how many users match, and
deletes them only with --yes. The pattern can match any part of a name: ^bot matches
all names that begin with bot.

Webhooks that a user has created keep working, and their rooms get a notice.
'parley admin tokens ROOM' lists them, and 'parley admin revoke ROOM ID' revokes one.`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch byPattern := cmd.Flags().Changed("pattern"); {
			case byPattern && len(args) > 0:
				return cli.Usagef("%s: give a user or --pattern, not both", cmd.CommandPath())
			case byPattern:
				return nil
			case yes:
				return cli.Usagef("%s: --yes needs --pattern", cmd.CommandPath())
			}
			return cli.ExactArgs("the user's name")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return runRestriction(cmd, r, adminapi.DeleteUser, adminapi.UserName{User: args[0]}, r.printDeleted)
			}
			return r.ReportJSON(r.json, r.deleteMatching(cmd.Context(), pattern, yes))
		},
	}
	cmd.Flags().StringVar(&pattern, "pattern", "", "all users that match this regular `expression` (RE2)")
	cmd.Flags().BoolVar(&yes, "yes", false, "delete the users that match --pattern")
	return cmd
}

func (r *adminCmd) printDeleted(t adminapi.Tokens) error {
	fmt.Fprintf(r.Stdout, "deleted %s\n", cli.Escape(t.User))
	if len(t.Tokens) > 0 {
		fmt.Fprintln(r.Stdout, "webhooks that are still valid; revoke each with 'parley admin revoke ROOM ID':")
	}
	return cli.PrintTokens(r.Stdout, t.Tokens)
}

// deleteMatching counts the users that match a pattern, and deletes them if yes is set.
func (r *adminCmd) deleteMatching(ctx context.Context, pattern string, yes bool) error {
	matched, err := r.forAllMatching(ctx, adminapi.CountUsers, pattern, func(int) {})
	if err != nil {
		return err
	}
	result := map[string]int{"matched": matched, "deleted": 0}
	if !yes && r.json {
		return cli.PrintJSON(r.Stdout, result)
	}
	if !yes {
		_, err := fmt.Fprintf(r.Stdout, "matching users: %d; delete them with --yes\n", matched)
		return err
	}
	deleted, err := r.forAllMatching(ctx, adminapi.DeleteUsers, pattern, func(n int) {
		fmt.Fprintf(r.Stderr, "deleted users: %d of %d\n", n, matched)
	})
	if err != nil {
		return fmt.Errorf("deleted users: %d, the others are still there: %w", deleted, err)
	}
	result["deleted"] = deleted
	return r.printRestriction(ctx, result, func() error {
		_, err := fmt.Fprintf(r.Stdout, "deleted users: %d\n", deleted)
		return err
	})
}

// forAllMatching runs a paginated action over all users that match pattern, and returns their
// number. Between requests it calls progress with the running total.
func (r *adminCmd) forAllMatching(
	ctx context.Context, action adminapi.Action[adminapi.UserPattern, adminapi.Match], pattern string, progress func(int),
) (n int, err error) {
	for args := (adminapi.UserPattern{Pattern: pattern}); ; {
		m, err := action.Call(ctx, r.client(), args)
		if err != nil {
			return n, err
		}
		n += m.Users
		if m.Next == "" {
			return n, nil
		}
		args.After = m.Next
		progress(n)
	}
}

func (r *adminCmd) policyCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "policy [KEY VALUE]",
		Short: "Show or change who may do what",
		Long: `Policy shows the policy of the cluster, or changes one setting of it:

  auth open|required          whether users need a password
  registration open|invite    whether new users need an invitation code
  tokens N                    maximum number of tokens of a user
  invites N                   maximum number of unused invitations
  file-size SIZE              maximum size of a file, such as 25MB
  files-per-user SIZE         quota for all files of a user
  files SIZE                  quota for all files in the cluster; 0 turns files off
  push-hosts HOST...|none     the only hosts to which the cluster sends notifications, such
                              as ntfy.example.org or 10.0.0.5:8080; 'browsers' stands for
                              the push services of the known browsers; public:HOST, which
                              administrators can add, needs https and public addresses
  push-text titles|on|off     what notifications show: 'titles' sends the titles of alerts and
                              the cluster's notices to all devices, and other texts only to
                              browsers, which is encrypted; 'on' sends all of them to all
                              devices, and 'off' none
  stale-reads AGE             maximum age of the data that a node without a majority lets
                              people read, such as 7d or 12h; 0 turns that off

'auth required' locks out users without a password, and 'push-hosts' cuts off the devices
at hosts that the new list lacks. The command says how many there are.
On a terminal, it asks first.`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 1 || len(args) > 2 && args[0] != "push-hosts" {
				return cli.Usagef("parley admin policy: give both KEY and VALUE, or none")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return runAction(cmd, r, adminapi.GetPolicy, adminapi.None{}, r.showPolicy)
			}
			return r.setPolicy(cmd, adminapi.PolicySetting{Key: args[0], Value: strings.Join(args[1:], " ")})
		},
	}
}

// setPolicy changes one setting. If that shuts out users or devices, it asks first on a terminal, and
// otherwise warns.
func (r *adminCmd) setPolicy(cmd *cobra.Command, setting adminapi.PolicySetting) error {
	effect, err := adminapi.PreviewPolicy.Call(cmd.Context(), r.client(), setting)
	if err != nil {
		return r.ReportJSON(r.json, err)
	}
	warning, interactive := describePolicyEffect(effect), cli.IsTerminal(r.Stdin)
	if warning != "" && interactive {
		if err := cli.Confirm(r.Stdin, r.Stderr, warning+". Continue?"); err != nil {
			return err
		}
	}
	run := runAction[adminapi.PolicySetting, adminapi.Policy]
	if setting.Key == "auth" && setting.Value == parley.AuthRequired.String() || setting.Key == "stale-reads" {
		run = runRestriction[adminapi.PolicySetting, adminapi.Policy]
	}
	err = run(cmd, r, adminapi.SetPolicy, setting, r.showPolicy)
	if err == nil && warning != "" && !interactive {
		r.Warn(warning)
	}
	return err
}

// showPolicy prints one "KEY VALUE" line for each setting, as 'parley admin policy' accepts them.
func (r *adminCmd) showPolicy(p adminapi.Policy) error {
	var b strings.Builder
	fmt.Fprintln(&b, "auth", p.Auth)
	fmt.Fprintln(&b, "registration", p.Registration)
	fmt.Fprintln(&b, "tokens", p.Tokens)
	fmt.Fprintln(&b, "invites", p.Invites)
	fmt.Fprintln(&b, "file-size", cli.FormatExactSize(p.FileSize))
	fmt.Fprintln(&b, "files-per-user", cli.FormatExactSize(p.FilesPerUser))
	fmt.Fprintln(&b, "files", cli.FormatExactSize(p.Files))
	fmt.Fprintln(&b, "push-hosts", cmp.Or(p.PushHosts, "none"))
	fmt.Fprintln(&b, "push-text", p.PushText)
	fmt.Fprintln(&b, "stale-reads", p.StaleReads)
	_, err := fmt.Fprint(r.Stdout, b.String())
	return err
}

// describePolicyEffect returns the warning for a change of one setting, or "" if it needs none.
func describePolicyEffect(e adminapi.PolicyEffect) string {
	switch {
	case e.LockedOutUsers > 0:
		return fmt.Sprintf("users without a password: %d; "+
			"they cannot log in until 'parley admin passwd USER' gives them one", e.LockedOutUsers)
	case e.CutOffDevices > 0:
		return fmt.Sprintf("devices that this change cuts off: %d; "+
			"the new list replaces the old one, and they get no notifications until it has their hosts again", e.CutOffDevices)
	}
	return ""
}

func (r *adminCmd) passwdCmd() *cobra.Command {
	var file string
	var tokens bool
	cmd := &cobra.Command{
		Use:   "passwd USER",
		Short: "Set a user's password",
		Long: `Passwd sets the password of a user. You type it, or it comes from PARLEY_NEW_PASSWORD.
All logins with the old password end. Tokens stay valid.

With --tokens, it locks a thief out of the account. It also ends the user's tokens, webhooks,
tickets, open connections and devices, the invitations and reset links that the user has made,
and an SSO identity that was linked with a password. It prints what has ended and what remains.`,
		Args: cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			l := cli.LoginFlags{Prompt: cli.SecretPrompt(r.Stdin, r.Stderr)}
			password, err := l.NewPassword("New password of "+cli.Escape(args[0])+": ", file, cli.NewPasswordEnv)
			if err != nil {
				return err
			}
			request := adminapi.PasswordRequest{User: args[0], Password: string(password), RevokeTokens: tokens}
			return runRestriction(cmd, r, adminapi.SetPassword, request, r.showNewPassword)
		},
	}
	cmd.Flags().StringVar(&file, "new-password-file", "",
		"`file` with the new password, instead of PARLEY_NEW_PASSWORD")
	cmd.Flags().BoolVar(&tokens, "tokens", false, "lock a thief out: also end the user's tokens, webhooks, devices and links")
	return cmd
}

func (r *adminCmd) showNewPassword(p adminapi.NewPassword) error {
	if err := r.printValue("password of %s set", p.User); err != nil || p.Lockout == nil {
		return err
	}
	fmt.Fprintln(r.Stdout, cli.DescribeLockout(*p.Lockout))
	person := cmp.Or(cli.Escape(p.SSOAddress), "a person without a verified address")
	switch {
	case p.Lockout.Ended.SSOIdentity:
		fmt.Fprintf(r.Stdout, "The SSO identity was that of %s. Until the owner links one again, 'parley admin sync' ignores this user.\n", person)
	case p.Lockout.Remain.SSOIdentity:
		fmt.Fprintf(r.Stdout, "The SSO identity is that of %s. If the thief controls it, run 'parley admin unlink', and then this command again.\n", person)
	}
	if len(p.Webhooks) > 0 {
		fmt.Fprintln(r.Stdout, "revoked webhooks:")
	}
	return cli.PrintTokens(r.Stdout, p.Webhooks)
}
