package chat

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func newTokenCmd(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create, list and revoke tokens for bots and webhooks",
		Long: `A token lets a bot act as a user, within its scope, until the token expires or is
revoked. Bots pass it in PARLEY_TOKEN or --token-file. Only a user with a password can have
tokens: set one with 'parley passwd'.

A send-only token for one room is a webhook. It belongs to the room, and posts under the room's
name. It stays valid when its creator leaves, and is revoked when its creator is kicked or banned.`,
		Args: cli.OnlySubcommands,
		RunE: cli.ShowHelp,
	}
	cmd.AddCommand(newTokenIssueCmd(a), newTokenListCmd(a), newTokenRevokeCmd(a), newTokenAdoptCmd(a))
	return cmd
}

func newTokenIssueCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var scope, room, label string
	var expires time.Duration
	var urgent bool
	cmd := &cobra.Command{
		Use:   "issue",
		Short: "Create a token and print it, once",
		Args:  cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("room") && room == "" {
				return cli.Usagef("--room: the name of the room is empty")
			}
			t := parley.Token{Room: room, Label: label, Urgent: urgent}
			var err error
			if t.Scope, err = parley.ParseScope(scope); err != nil {
				return cli.Usagef("--scope: %w", err)
			}
			if urgent && !t.IsWebhook() {
				return cli.Usagef("--urgent is for webhooks: add --room '#ROOM' --scope send-only")
			}
			if expires < 0 {
				return cli.Usagef("--expires: %v must not be negative", expires)
			}
			if expires > 0 {
				t.Expires = time.Now().Add(expires)
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
				text := t.Issue(user)
				_, err := s.Do(ctx, parley.AddToken{User: user, Token: t})
				answer := map[string]any{"user": user, "id": t.Hash.ID().String(), "token": string(text)}
				if !t.IsWebhook() {
					return q.PrintResult(err, answer, "%s", string(text))
				}
				scheme := "http"
				if q.UsesTLS() {
					scheme = "https"
				}
				_, node := c.Node()
				hook := fmt.Sprintf("%s://%s/hooks/%s", scheme, node, string(text))
				answer["url"] = hook
				return q.PrintResult(err, answer, "%s\nURL for webhooks: %s", string(text), hook)
			})
		},
	}
	q.AddFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&scope, "scope", parley.ScopeFull.String(), "`scope` of the token: full, send-only or read-only")
	f.StringVar(&room, "room", "",
		"the only `room` that the token can be used for, such as '#ops'; needs --scope send-only or read-only")
	f.StringVar(&label, "label", "", "`description` for people, at most 64 bytes")
	f.BoolVar(&urgent, "urgent", false, "let the webhook page: its posts are alerts, which notify until they are confirmed or resolved")
	f.DurationVar(&expires, "expires", 0, "`time` until the token expires (0 = never)")
	return cmd
}

func newTokenListCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var room string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List a user's tokens, or the webhooks of a room",
		Args:  cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, _ cli.Session) error {
				r, err := parley.Ask(ctx, c, parley.Tokens{User: user, Room: room})
				if err != nil {
					return err
				}
				tokens := adminapi.DescribeTokens(r.Tokens)
				if q.JSON {
					return q.PrintJSON(map[string]any{"tokens": tokens})
				}
				return cli.PrintTokens(q.Stdout, tokens)
			})
		},
	}
	q.AddReadFlags(cmd)
	cmd.Flags().StringVar(&room, "room", "", "list the webhooks of this `room`, and their creators")
	return cmd
}

const passwordRemains = "The password and any SSO identity remain. If a thief may have known the password, " +
	"ask an administrator for a reset link, or root for 'parley admin passwd USER --tokens'."

func newTokenRevokeCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var all bool
	var room string
	cmd := &cobra.Command{
		Use:   "revoke [ID]",
		Short: "Revoke a token, or log out everywhere",
		Long: `Revoke ends one token, and removes the devices that it has added.

With --all, it locks out the thief of a token. It ends all your tokens, webhooks, tickets, open
connections and devices, and the invitations and reset links that you have made. Your password
and your SSO identity remain. With --room, --all revokes only webhooks of that room.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var id parley.TokenID
			var err error
			switch {
			case all == (len(args) > 0):
				return cli.Usagef("parley token revoke: give ID, as 'parley token list' shows it, or --all")
			case !all:
				if id, err = parley.ParseTokenID(args[0]); err != nil {
					return cli.Usagef("%w", err)
				}
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
				unreachable := unreachableNodes(ctx, c) // first, because the revocation may end this login
				r, err := s.Do(ctx, parley.RevokeToken{User: user, ID: id, Room: room})
				if parley.CodeOf(err) == parley.CodeNoSuchToken && room == "" {
					err = fmt.Errorf("%w; for a webhook that somebody else has created, add --room '#ROOM'", err)
				}
				if err == nil && len(unreachable) > 0 {
					fmt.Fprintf(q.Stderr, "warning: probably not applied on %s. Until it is back with a majority, such a node "+
						"lets people read with the revoked tokens. If one was stolen, tell an administrator.\n",
						cli.Escape(strings.Join(unreachable, ", ")))
				}
				if r.Lockout != nil {
					answer := map[string]any{"user": user, "lockout": r.Lockout}
					return q.PrintResult(err, answer, "revoked\n%s\n%s", cli.DescribeLockout(*r.Lockout), passwordRemains)
				}
				return q.PrintResult(err, map[string]any{"user": user}, "revoked")
			})
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "end all tokens, webhooks, connections, devices and links of the user")
	cmd.Flags().StringVar(&room, "room", "", "only webhooks of this `room`; a moderator can revoke those of others")
	return cmd
}

func newTokenAdoptCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "adopt ROOM ID",
		Short: "Take over a webhook of a room that you moderate",
		Long: `Adopt makes you the creator of a webhook, which keeps its URL and its alerts. From now on
it has your rights in the room, so it goes on paging when its former creator is demoted
or kicked. That person still knows the URL. If you do not trust them, create a new webhook
and revoke this one instead.

'parley token list --room ROOM' shows the IDs.`,
		Args: cli.ExactArgs(cli.RoomArg, "the webhook's ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := parley.ParseTokenID(args[1])
			if err != nil {
				return cli.Usagef("%w", err)
			}
			return q.RunAsUser(cmd, func(ctx context.Context, _ *client.Client, s cli.Session) error {
				_, err := s.Do(ctx, parley.AdoptWebhook{Room: args[0], ID: id})
				return q.PrintResult(err, map[string]any{"room": args[0], "id": id.String()}, "the webhook %v is yours", id)
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// unreachableNodes returns the names of the nodes that the cluster's status shows as unreachable. It
// returns none if there is no status within half of ctx's time, so that the revocation is still sent.
func unreachableNodes(ctx context.Context, c *client.Client) (names []string) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	status, _ := c.Get(ctx, parley.Status{})
	for _, n := range status.Nodes {
		if !n.Reachable {
			names = append(names, n.ID)
		}
	}
	return names
}
