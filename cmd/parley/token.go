package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/server"
)

func newTokenCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create, list and revoke tokens for programs",
		Long: `A token lets a program act as a user, within its scope, until the token expires or is
revoked. Programs pass it in PARLEY_TOKEN or --token-file.

A send-only token for one room is a webhook. It belongs to the room, and speaks in the name of
the room. It stays when its maker leaves, and ends with a kick or a ban of its maker.`,
		Args: usageOfCommands,
		RunE: showHelp,
	}
	cmd.AddCommand(newTokenIssueCmd(a), newTokenListCmd(a), newTokenRevokeCmd(a))
	return cmd
}

// owner returns the login of the user whose tokens the command is about.
func (q *question) owner() (*parley.Credentials, error) {
	who, err := q.credentials()
	if err != nil {
		return nil, err
	}
	if who != nil && who.User == "" {
		who.User, _, err = parley.ParseToken(who.Token)
	}
	if who == nil && err == nil {
		err = usagef("the user is missing: give --user")
	}
	return who, err
}

// about runs f with a login of that user.
func (q *question) about(cmd *cobra.Command, f func(ctx context.Context, user string, c *client.Client, s session) error) error {
	who, err := q.owner()
	if err != nil {
		return err
	}
	return q.ask(cmd, func(c *client.Config) { c.Credentials = client.Static(*who) },
		func(ctx context.Context, c *client.Client, s session) error { return f(ctx, who.User, c, s) })
}

func newTokenIssueCmd(a *app) *cobra.Command {
	q := &question{app: a}
	var scope, room, label string
	var expires time.Duration
	cmd := &cobra.Command{
		Use:   "issue",
		Short: "Create a token and print it, once",
		Args:  exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("room") && room == "" {
				return usagef("--room: the name of the room is empty")
			}
			t := parley.Token{Room: room, Label: label}
			var err error
			if t.Scope, err = parley.ParseScope(scope); err != nil {
				return usagef("--scope: %w", err)
			}
			if expires < 0 {
				return usagef("--expires: %v must not be negative", expires)
			}
			if expires > 0 {
				t.Expires = time.Now().Add(expires)
			}
			return q.about(cmd, func(ctx context.Context, user string, c *client.Client, s session) error {
				text := t.Issue(user)
				_, err := s.Do(ctx, parley.AddToken{User: user, Token: t})
				answer := map[string]any{"user": user, "id": t.Hash.ID().String(), "token": string(text)}
				if !t.IsWebhook() {
					return q.answer(err, answer, "%s", string(text))
				}
				scheme := map[bool]string{false: "http", true: "https"}[q.usesTLS()]
				_, node := c.Node()
				hook := fmt.Sprintf("%s://%s/hooks/%s", scheme, node, string(text))
				answer["url"] = hook
				return q.answer(err, answer, "%s\nURL for webhooks: %s", string(text), hook)
			})
		},
	}
	q.add(cmd)
	f := cmd.Flags()
	f.StringVar(&scope, "scope", parley.ScopeFull.String(), "`scope` of the token: full, send-only or read-only")
	f.StringVar(&room, "room", "", "the only `room` that the token can be used for, such as '#ops'; needs --scope send-only or read-only")
	f.StringVar(&label, "label", "", "`description` for people, at most 64 bytes")
	f.DurationVar(&expires, "expires", 0, "`time` until the token expires (0 = never)")
	return cmd
}

func newTokenListCmd(a *app) *cobra.Command {
	q := &question{app: a}
	var room string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List a user's tokens, or the webhooks of a room",
		Args:  exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return q.about(cmd, func(ctx context.Context, user string, c *client.Client, _ session) error {
				r, err := parley.Ask(ctx, c, parley.Tokens{User: user, Room: room})
				if err != nil {
					return err
				}
				tokens := server.DescribeTokens(r.Tokens)
				if q.json {
					return printJSON(q.stdout, map[string]any{"tokens": tokens})
				}
				return printTokens(q.stdout, tokens)
			})
		},
	}
	q.add(cmd)
	cmd.Flags().StringVar(&room, "room", "", "list the webhooks of this `room`, and who has made them")
	return cmd
}

// printTokens prints a token on each line.
func printTokens(out io.Writer, tokens []server.AdminToken) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, t := range tokens {
		expires := "never"
		if t.Expires != nil {
			expires = t.Expires.Format(time.RFC3339)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s", t.ID, strings.TrimSpace(t.Scope+" "+visible(t.Room)), expires, visible(t.Label))
		if t.Maker != "" {
			fmt.Fprintf(w, "\tmade by %s", visible(t.Maker))
		}
		fmt.Fprintln(w)
	}
	return w.Flush()
}

func newTokenRevokeCmd(a *app) *cobra.Command {
	q := &question{app: a}
	var all bool
	var room string
	cmd := &cobra.Command{
		Use:   "revoke [ID]",
		Short: "Revoke a token",
		Args:  atMost(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var id parley.TokenID
			var err error
			switch {
			case all == (len(args) > 0):
				return usagef("parley token revoke: give ID, as 'parley token list' shows it, or --all")
			case !all:
				if id, err = parley.ParseTokenID(args[0]); err != nil {
					return usagef("%w", err)
				}
			}
			return q.about(cmd, func(ctx context.Context, user string, _ *client.Client, s session) error {
				_, err := s.Do(ctx, parley.RevokeToken{User: user, ID: id, Room: room})
				return q.answer(err, map[string]any{"user": user}, "revoked")
			})
		},
	}
	q.add(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "revoke all tokens of the user")
	cmd.Flags().StringVar(&room, "room", "", "only webhooks of this `room`; a moderator can revoke those of others")
	return cmd
}
