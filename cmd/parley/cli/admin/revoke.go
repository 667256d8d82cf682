package admin

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/transcript"
)

func (r *adminCmd) revokeCmd() *cobra.Command {
	var since string
	var yes bool
	cmd := &cobra.Command{
		Use:   "revoke USER|ROOM TOKEN | --since TIME",
		Short: "Revoke a token, or all credentials that were made since a break-in",
		Long: `Revoke ends one token, by the ID that 'parley admin tokens' shows.

With --since, it locks out an intruder who has controlled a node, an administrator's account
or the identity provider. Remove a stolen node first, or lock the thief out of a stolen
account with 'parley admin passwd USER --tokens'.

In one step, it ends every password, token, webhook, device, SSO identity, invitation and
reset link that was made since TIME, and the older links of administrators. It also turns
off single sign-on. Older passwords and tokens stay. Without --yes, it only lists what would end.`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch byTime := cmd.Flags().Changed("since"); {
			case byTime && len(args) > 0:
				return cli.Usagef("%s: give a token or --since, not both: --since concerns all users", cmd.CommandPath())
			case byTime:
				return nil
			case yes:
				return cli.Usagef("%s: --yes needs --since", cmd.CommandPath())
			}
			return cli.ExactArgs("the user's or the room's name", "the token's id")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return runRestriction(cmd, r, adminapi.RevokeToken, adminapi.RevokeTokenRequest{User: args[0], ID: args[1]}, r.showRevoked)
			}
			t, err := transcript.ParseTime(since, time.Now())
			if err != nil {
				return cli.Usagef("--since: %w", err)
			}
			request := adminapi.RevokeSinceRequest{Since: t, Yes: yes}
			if !yes {
				return runAction(cmd, r, adminapi.RevokeSince, request, r.showRevocation)
			}
			return runRestriction(cmd, r, adminapi.RevokeSince, request, r.showRevocation)
		},
	}
	cmd.Flags().StringVar(&since, "since", "", "a `time` before the break-in, such as "+transcript.TimeExamples)
	cmd.Flags().BoolVar(&yes, "yes", false, "end what --since lists")
	return cmd
}

// revokedAdvice is what is left to do after 'parley admin revoke --since'. Its argument names the administrators.
const revokedAdvice = `These credentials have ended. So have the invitations and reset links that were made since then, or by an administrator.
Anyone who has lost a password needs 'parley admin reset USER', or 'parley admin passwd USER'.
Replace each webhook that has ended, or its alerts are lost: see 'parley token issue --help'.
Older credentials remain, and so do settings that the intruder may have changed. Check 'parley admin policy',
'parley member list', who is disabled, the members of private rooms, and the administrators: %s.
`

func (r *adminCmd) showRevocation(rev adminapi.Revocation) error {
	w := tabwriter.NewWriter(r.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "made since %s UTC:\n", rev.Since.UTC().Format(time.DateTime))
	unlinks := false
	for _, c := range rev.Credentials {
		fmt.Fprintf(w, "  %s\t%s\n", cli.Escape(c.Name), describeCredentials(c))
		unlinks = unlinks || c.SSOIdentity
	}
	if len(rev.Credentials) == 0 {
		fmt.Fprintln(w, "  no password, token, webhook, device or SSO identity")
	}
	if !rev.Revoked {
		fmt.Fprintln(w, "Nothing has changed. --yes ends these credentials, and the invitations and reset links that were made since then, or by an administrator.")
		if rev.SSOWasOn {
			fmt.Fprintln(w, "It also turns single sign-on off.")
		}
		return w.Flush()
	}
	fmt.Fprintf(w, revokedAdvice, cmp.Or(cli.Escape(strings.Join(rev.Administrators, ", ")), "none"))
	if unlinks {
		fmt.Fprintln(w, "Where an SSO identity was the right one, run 'parley admin link USER ADDRESS'. Until then, 'parley admin sync' ignores that user.")
	}
	if rev.SSOWasOn {
		fmt.Fprintln(w, "Single sign-on is off. Get a new client secret from the provider, and run 'parley admin sso set'.")
	}
	return w.Flush()
}

func describeCredentials(c fsm.NewCredentials) string {
	var has []string
	if c.Password {
		has = append(has, "password")
	}
	if name.IsRoom(c.Name) {
		has = append(has, fmt.Sprintf("webhooks: %d, with the labels %q", c.Tokens, c.Labels))
	} else if c.Tokens > 0 {
		has = append(has, fmt.Sprintf("tokens: %d", c.Tokens))
	}
	if c.Devices > 0 {
		has = append(has, fmt.Sprintf("devices: %d", c.Devices))
	}
	if c.SSOIdentity {
		has = append(has, "SSO identity: "+cmp.Or(cli.Escape(c.SSOAddress), "no verified address"))
	}
	return strings.Join(has, ", ")
}
