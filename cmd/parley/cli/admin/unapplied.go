package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// runRestriction is runAction for an action that takes rights or texts away.
func runRestriction[Request, Result any](
	cmd *cobra.Command, r *adminCmd, action adminapi.Action[Request, Result], request Request, show func(Result) error,
) error {
	result, err := action.Call(cmd.Context(), r.client(), request)
	if err != nil {
		return r.ReportJSON(r.json, err)
	}
	return r.printRestriction(cmd.Context(), result, func() error { return show(result) })
}

// printRestriction prints the result of an action that has taken rights or texts away, as JSON or with
// show. It warns of the nodes that have not applied the action, because they may still serve stale reads.
// In JSON, their names are under "not_applied", which is null if they are unknown.
func (r *adminCmd) printRestriction(ctx context.Context, result any, show func() error) (err error) {
	unapplied, unknown := adminapi.ListUnapplied.Call(ctx, r.client(), adminapi.None{})
	switch {
	case !r.json:
		err = show()
	case unknown != nil || len(unapplied.Nodes) > 0:
		err = cli.PrintJSONWith(r.Stdout, result, "not_applied", unapplied.Nodes)
	default:
		err = cli.PrintJSON(r.Stdout, result)
	}
	const meaning = "Until it is back with a majority, such a node lets people read as before this command, " +
		"for as long as its policy stale-reads allows. To prevent that, stop it, or keep clients from reaching it."
	switch {
	case unknown != nil:
		fmt.Fprintf(r.Stderr, "warning: cannot tell which nodes have not applied this (%s). %s\n",
			cli.Escape(unknown.Error()), meaning)
	case len(unapplied.Nodes) > 0:
		fmt.Fprintf(r.Stderr, "warning: not applied on %s. %s\n", cli.Escape(strings.Join(unapplied.Nodes, ", ")), meaning)
	}
	return err
}
