package admin

import (
	"cmp"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func (r *adminCmd) ssoCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sso",
		Short: "Set up single sign-on (SSO) with an OIDC identity provider",
		Long: `Without a subcommand, this shows the settings for single sign-on (SSO), and the redirect
URIs to register with your OpenID Connect (OIDC) identity provider, even before you set one.

Parley needs the provider only for SSO logins. Passwords and tokens work while it is down, and
'parley admin sync' disables those who have left.`,
		Args: cli.OnlySubcommands,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runAction(cmd, r, adminapi.GetSSO, adminapi.None{}, r.showSSO)
		},
	}
	cmd.AddCommand(r.setSSOCmd(), &cobra.Command{
		Use:   "off",
		Short: "Turn off single sign-on; passwords, tokens and SSO identities stay",
		Args:  cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runRestriction(cmd, r, adminapi.TurnOffSSO, adminapi.None{}, func(adminapi.SSO) error {
				_, err := fmt.Fprintln(r.Stdout, "single sign-on is off\n"+
					"Passwords and tokens still work. After a break-in, see 'parley admin revoke --help'.")
				return err
			})
		},
	})
	return cmd
}

func (r *adminCmd) setSSOCmd() *cobra.Command {
	var args adminapi.SSOProvider
	var secretFile string
	cmd := &cobra.Command{
		Use:   "set --issuer URL --client-id ID --client-secret-file FILE",
		Short: "Turn on single sign-on, or replace all its settings",
		Long: `Set checks that the provider answers, stores the settings for all nodes, and prints the
redirect URIs to register at the provider. No node needs a restart.

Whoever controls the provider can then log in as any linked user.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if args.Issuer == "" || args.ClientID == "" {
				return cli.Usagef("%s: --issuer and --client-id are needed", cmd.CommandPath())
			}
			if args.TrustEmailForReserved && !args.TrustEmail {
				return cli.Usagef("--trust-email-for-reserved needs --trust-email")
			}
			args.Claims = slices.DeleteFunc(args.Claims, func(claim string) bool { return claim == "" })
			secret, err := cli.ReadSecret(secretFile, cli.ClientSecretEnv)
			if err != nil {
				return err
			}
			args.ClientSecret = string(secret)
			if err := r.checkReplacement(cmd, args); err != nil {
				return r.ReportJSON(r.json, err)
			}
			if secret == "" {
				fmt.Fprintln(r.Stderr, "warning: without --client-secret-file, the provider must know Parley as a public client")
			}
			if args.TrustEmailForReserved {
				if err := r.confirmTrustForReserved(); err != nil {
					return err
				}
			}
			return runAction(cmd, r, adminapi.SetSSO, args, r.showSSO)
		},
	}
	f := cmd.Flags()
	f.StringVar(&args.Issuer, "issuer", "", "the identity provider's issuer `URL`, exactly as it reports it")
	f.StringVar(&args.ClientID, "client-id", "", "Parley's OIDC client `ID`")
	f.StringVar(&secretFile, "client-secret-file", "", "`file` with Parley's OIDC client secret, instead of "+cli.ClientSecretEnv)
	f.StringVar(&args.Group, "group", "", "let in only the members of this `group` (default: all whom the provider knows)")
	f.StringArrayVar(&args.Claims, "claim", nil,
		"let in only people with the claim `NAME=VALUE`, such as hd=example.org; repeat a name to allow several values")
	f.BoolVar(&args.TrustEmail, "trust-email", false, "let addresses without the claim email_verified count for 'parley admin sync'")
	f.BoolVar(&args.TrustEmailForReserved, "trust-email-for-reserved", false,
		"also let such addresses claim the users that 'parley admin link' has reserved")
	f.StringVar(&args.ProviderName, "name", "", "`name` on the button \"Log in with ...\" (default: the issuer's host)")
	f.Lookup("name").Annotations = map[string][]string{cli.CommandLineOnly: nil} // elsewhere, it is the name of the node
	return cmd
}

// confirmTrustForReserved warns of --trust-email-for-reserved, and asks on a terminal.
func (r *adminCmd) confirmTrustForReserved() error {
	fmt.Fprintln(r.Stderr, "warning: with --trust-email-for-reserved, anybody who can choose their address at the provider, "+
		"such as a guest, can take over a reserved user and read its messages. Turn it off once the reserved users have logged in.")
	if !cli.IsTerminal(r.Stdin) {
		return nil
	}
	return cli.Confirm(r.Stdin, r.Stderr, "Do you want to continue?")
}

// checkReplacement guards against two mistakes in settings that replace earlier ones: a forgotten setting, and
// another issuer.
func (r *adminCmd) checkReplacement(cmd *cobra.Command, args adminapi.SSOProvider) error {
	old, err := adminapi.GetSSO.Call(cmd.Context(), r.client(), adminapi.None{})
	if err != nil {
		return err
	}
	if old.Group != "" && !cmd.Flags().Changed("group") {
		return cli.Usagef("so far, only the group %q got in: give --group again, or --group '' to let in all whom the provider knows", old.Group)
	}
	if len(old.Claims) > 0 && !cmd.Flags().Changed("claim") {
		return cli.Usagef("so far, only people with the claims %q got in: give --claim again, or --claim '' to require none", old.Claims)
	}
	if old.TrustEmail && old.Issuer == args.Issuer && !cmd.Flags().Changed("trust-email") {
		return cli.Usagef("so far, addresses without email_verified counted: give --trust-email again, or --trust-email=false")
	}
	if old.On && old.Issuer == args.Issuer && old.ClientID == args.ClientID {
		if old.HasSecret && args.ClientSecret == "" && !cmd.Flags().Changed("client-secret-file") {
			return cli.Usagef("so far, the client had a secret: give --client-secret-file again, or --client-secret-file '' for a public client")
		}
		if issuer, err := url.Parse(old.Issuer); err == nil && old.Name != issuer.Hostname() && !cmd.Flags().Changed("name") {
			return cli.Usagef("so far, the provider was named %q: give --name again, or --name '' to use the issuer's host", old.Name)
		}
	}
	if old.Issuer != "" && old.Issuer != args.Issuer {
		fmt.Fprintf(r.Stderr, "warning: the SSO identities from %s do not work with another issuer: "+
			"each user must be linked again, by its owner or by root\n", cli.Escape(old.Issuer))
	}
	return nil
}

// describeAdmission returns the lines that say who gets in, and which addresses count.
func describeAdmission(c adminapi.SSO) []string {
	lines := []string{"group: " + cmp.Or(c.Group, "none, so all whom the provider knows get in")}
	if len(c.Claims) > 0 {
		lines = []string{"group: " + cmp.Or(c.Group, "none"), "claims: " + strings.Join(c.Claims, ", ")}
	}
	switch {
	case c.TrustEmailForReserved:
		lines = append(lines, "addresses without email_verified: count for sync, and claim reserved users")
	case c.TrustEmail:
		lines = append(lines, "addresses without email_verified: count for sync, but claim no reserved user")
	}
	return lines
}

func (r *adminCmd) showSSO(c adminapi.SSO) error {
	lines := []string{"single sign-on is off"}
	if c.On {
		lines = []string{"single sign-on is on: \"Log in with " + c.Name + "\""}
	}
	if c.Issuer != "" {
		lines = append(lines, "issuer: "+c.Issuer, "client ID: "+c.ClientID)
		lines = append(lines, describeAdmission(c)...)
	}
	if c.Sync != nil {
		lines = append(lines, "sync: "+cli.DescribeSync(*c.Sync))
	}
	lines = append(lines, "redirect URIs to register at the provider:")
	for _, uri := range c.RedirectURIs {
		lines = append(lines, "  "+uri)
	}
	return cli.PrintNames(r.Stdout, lines)
}

func (r *adminCmd) linkCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "link USER ADDRESS",
		Short: "Link an existing user to the SSO identity with this email address",
		Long: `Link reserves a user for an email address. The first SSO login with that address gets
the user, if the provider has verified the address and the person has no user yet. For a
provider that verifies none, see --trust-email-for-reserved in 'parley admin sso set'.

If the user is linked already, only the address that 'parley admin sync' looks for changes.`,
		Args: cli.ExactArgs("the user's name", "the email address"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runAction(cmd, r, adminapi.LinkUser, adminapi.LinkRequest{User: args[0], Address: args[1]}, func(l adminapi.SSOIdentity) error {
				format := "%s is reserved for the first SSO login of %s\n"
				if l.Linked {
					format = "%s stays linked to the same person, and has the address %s\n"
				}
				_, err := fmt.Fprintf(r.Stdout, format, cli.Escape(l.User), cli.Escape(l.Address))
				return err
			})
		},
	}
}

func (r *adminCmd) unlinkCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "unlink USER",
		Short: "Remove a user's SSO identity; the password and the tokens stay",
		Args:  cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runRestriction(cmd, r, adminapi.UnlinkUser, adminapi.UserName{User: args[0]},
				r.showUser("unlinked %s, whom 'parley admin sync' no longer disables"))
		},
	}
}

func (r *adminCmd) syncCmd() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "sync FILE",
		Short: "Disable the SSO users who are not in a list of staff",
		Long: `Sync reads a list of your staff, and disables the users with an SSO identity who are
not in it. FILE has one email address, or one "sub" of the provider, on each line. Empty
lines and those that begin with # are skipped. FILE - is the standard input.

It refuses an empty list. It needs --yes to disable over half of the linked users, more than
three who are also over a tenth of them, or the last administrator. It enables nobody, and
ignores users without an SSO identity. Only root can enable a user whom it has disabled.`,
		Args: cli.ExactArgs("the file with the addresses"),
		RunE: func(cmd *cobra.Command, args []string) error {
			staff, err := readStaff(args[0], r.Stdin)
			if err != nil {
				return err
			}
			return runRestriction(cmd, r, adminapi.SyncStaff, adminapi.SyncRequest{Staff: staff, Yes: yes}, r.showSync)
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "also disable many users, or the last administrator")
	return cmd
}

// readStaff returns the entries in the file of 'parley admin sync'.
func readStaff(file string, stdin io.Reader) (staff []string, err error) {
	var text []byte
	if file == "-" {
		text, err = io.ReadAll(stdin)
	} else {
		text, err = os.ReadFile(file)
	}
	if err != nil {
		return nil, cli.Usagef("%w", err)
	}
	const byteOrderMark = "\uFEFF" // exports on Windows begin with it
	for line := range strings.Lines(strings.TrimPrefix(string(text), byteOrderMark)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			staff = append(staff, line)
		}
	}
	return staff, nil
}

func (r *adminCmd) showSync(s adminapi.Sync) error {
	for _, l := range s.Disabled {
		user := cli.Escape(l.User)
		fmt.Fprintf(r.Stdout, "disabled %s (%s)\n", user, cmp.Or(cli.Escape(l.Address), "no verified address"))
		if len(l.Webhooks) == 0 {
			continue
		}
		fmt.Fprintf(r.Stdout, "webhooks that are still valid; revoke them with 'parley admin disable %s --webhooks':\n", user)
		if err := cli.PrintTokens(r.Stdout, l.Webhooks); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(s.Disabled, func(l adminapi.Leaver) bool { return l.Address == "" }) {
		fmt.Fprintln(r.Stderr, "warning: users without a verified address were disabled, although they may be in the list. "+
			"If your provider never sends email_verified, see --trust-email in 'parley admin sso set --help'")
	}
	for _, address := range s.Shared {
		fmt.Fprintf(r.Stderr, "warning: several users have the address %s, and all of them stay: see 'parley admin users'\n", cli.Escape(address))
	}
	if len(s.Unknown) > 0 {
		fmt.Fprintf(r.Stderr, "warning: lines that are neither an address nor the sub of a linked user: %d, such as %.80q. "+
			"If that is an error message, the list may be incomplete: undo with 'parley admin enable USER'\n", len(s.Unknown), s.Unknown[0])
	}
	if len(s.StillDisabled) > 0 {
		fmt.Fprintf(r.Stdout, "in the list, but disabled until 'parley admin enable USER': %s\n", cli.Escape(strings.Join(s.StillDisabled, ", ")))
	}
	_, err := fmt.Fprintf(r.Stdout, "linked users in the list: %d, newly disabled: %d\n", s.Staying, len(s.Disabled))
	return err
}
