package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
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

// RequireUser returns an error if the command line names no user.
func (q *ClientCmd) RequireUser() error {
	token, err := ReadSecret(q.Login.TokenFile, TokenEnv)
	if err == nil && token == "" && q.Login.User == "" {
		err = Usagef("the user is missing: give --user")
	}
	return err
}

// RunAsUser is ask for what only users can do.
func (q *ClientCmd) RunAsUser(cmd *cobra.Command, f func(context.Context, *client.Client, Session) error) error {
	if err := q.RequireUser(); err != nil {
		return err
	}
	return q.Run(cmd, nil, f)
}

// userCredentials returns the login of the user whose tokens the command is about.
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

// RunWithUserName runs f with a login of that user.
func (q *ClientCmd) RunWithUserName(cmd *cobra.Command, f func(ctx context.Context, user string, c *client.Client, s Session) error) error {
	who, err := q.userCredentials()
	if err != nil {
		return err
	}
	return q.Run(cmd, func(c *client.Config) { c.Credentials = client.Static(*who) },
		func(ctx context.Context, c *client.Client, s Session) error { return f(ctx, who.User, c, s) })
}
