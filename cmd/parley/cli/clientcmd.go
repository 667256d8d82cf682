package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

// ClientFunc is the body of a one-shot command.
type ClientFunc func(context.Context, *client.Client, Session) error

// UserFunc is a [ClientFunc] that also gets the name of the user who is logged in.
type UserFunc func(ctx context.Context, user string, c *client.Client, s Session) error

// ClientCmd is the common part of one-shot commands, such as 'parley send', which connect to a
// cluster, print a result and exit.
type ClientCmd struct {
	*App
	Remote
	JSON bool // --json

	staleReads *parley.StaleReads // set while a command runs with --stale
}

// AddFlags defines the connection flags and --json on cmd.
func (q *ClientCmd) AddFlags(cmd *cobra.Command) {
	q.Remote.AddFlags(cmd, TimeoutUsage)
	cmd.Flags().BoolVar(&q.JSON, "json", false, "print one JSON object")
}

// PrintResult prints the result of a command: obj with --json, otherwise a formatted line. If err
// is not nil, it prints nothing and returns err.
func (q *ClientCmd) PrintResult(err error, obj any, format string, args ...any) error {
	if err != nil {
		return err
	}
	if q.JSON {
		return q.PrintJSON(obj)
	}
	_, err = fmt.Fprintf(q.Stdout, format+"\n", args...)
	return err
}

// Run calls f with a client, a session, and a context that is limited by --timeout. If change is
// not nil, it can adjust the client's configuration first. With --json, an error is also printed as
// JSON. With --stale, that context and the one of cmd allow stale reads.
func (q *ClientCmd) Run(cmd *cobra.Command, change func(*client.Config), f ClientFunc) error {
	if q.Stale {
		ctx, reads := parley.WithStale(cmd.Context())
		cmd.SetContext(ctx)
		q.staleReads = reads
	}
	err := q.withClient(cmd.Context(), change, func(ctx context.Context, c *client.Client, s Session) error {
		s.Warn = q.Warn
		return f(ctx, c, s)
	})
	q.warnIfStale()
	if !q.Stale && cmd.Flags().Lookup("stale") != nil {
		err = suggestStale(err)
	}
	return q.ReportJSON(q.JSON, err)
}

// RequireUser returns a usage error if neither --user nor a token is given.
func (q *ClientCmd) RequireUser() error {
	token, err := ReadSecret(q.Login.TokenFile, TokenEnv)
	if err == nil && token == "" && q.Login.User == "" {
		err = Usagef("the user is missing: give --user")
	}
	return err
}

// RunAsUser is like [ClientCmd.Run], for commands that an anonymous client cannot use.
func (q *ClientCmd) RunAsUser(cmd *cobra.Command, f ClientFunc) error {
	if err := q.RequireUser(); err != nil {
		return err
	}
	return q.Run(cmd, nil, f)
}

// userCredentials returns the credentials to log in with, and always sets their User: without
// --user, it takes the name from the token.
func (q *ClientCmd) userCredentials() (*parley.Credentials, error) {
	who, err := q.Credentials()
	if err != nil {
		return nil, err
	}
	if who != nil && who.User == "" {
		who.User, _, err = parley.ParseToken(who.Token)
	}
	if who == nil && err == nil {
		err = Usagef("the user is missing: give --user")
	}
	return who, err
}

// RunWithUserName is like [ClientCmd.RunAsUser], and also passes the user's name to f, even if only
// a token was given.
func (q *ClientCmd) RunWithUserName(cmd *cobra.Command, f UserFunc) error {
	who, err := q.userCredentials()
	if err != nil {
		return err
	}
	logIn := func(cfg *client.Config) { cfg.Credentials = client.Static(*who) }
	return q.Run(cmd, logIn, func(ctx context.Context, c *client.Client, s Session) error {
		return f(ctx, who.User, c, s)
	})
}
