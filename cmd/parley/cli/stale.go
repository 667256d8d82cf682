package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

// AddReadFlags is [ClientCmd.AddFlags] for a command that only reads. It also defines --stale.
func (q *ClientCmd) AddReadFlags(cmd *cobra.Command) {
	q.AddFlags(cmd)
	cmd.Flags().BoolVar(&q.Stale, "stale", false,
		"if no node reaches a majority, read from the one with the newest data; later messages may be missing")
}

// PrintJSON prints the object v to stdout. After a stale read, it adds the field "as_of".
func (q *ClientCmd) PrintJSON(v any) error {
	if asOf := q.staleReads.AsOf(); !asOf.IsZero() {
		return PrintJSONWith(q.Stdout, v, "as_of", asOf.UTC())
	}
	return PrintJSON(q.Stdout, v)
}

// PrintMessage prints a stored message to stdout, like [PrintMessage]. Its JSON is that of
// [ClientCmd.PrintJSON].
func (q *ClientCmd) PrintMessage(m parley.Message) error {
	if q.JSON {
		return q.PrintJSON(toJSONMessage(m, m.To))
	}
	return PrintMessage(q.Stdout, m, m.To, false)
}

// warnIfStale tells the user if the command has got a stale answer.
func (q *ClientCmd) warnIfStale() {
	if asOf := q.staleReads.AsOf(); !asOf.IsZero() {
		fmt.Fprintf(q.Stderr, "parley: read-only, as of %s: no node reaches a majority, and later messages may be missing\n",
			formatAsOf(asOf, time.Now()))
	}
}

// WarnIfStaleBackup writes a warning to w, unless asOf is zero. asOf is the time up to which a backup from a node
// without a majority is complete.
func WarnIfStaleBackup(w io.Writer, asOf time.Time) {
	if !asOf.IsZero() {
		fmt.Fprintf(w, "warning: the backup is possibly out of date, because its node reached no majority: "+
			"it may lack what the cluster has acknowledged since %s UTC\n", asOf.UTC().Format(time.DateTime))
	}
}

// formatAsOf returns the time of day in the zone of now, with the date unless that is today.
func formatAsOf(asOf, now time.Time) string {
	asOf = asOf.In(now.Location())
	if asOf.Format(time.DateOnly) == now.Format(time.DateOnly) {
		return asOf.Format("15:04")
	}
	return asOf.Format("2006-01-02 15:04")
}

// suggestStale adds a hint to an error that --stale may get around: a node runs, but has no majority.
func suggestStale(err error) error {
	if parley.CodeOf(err) != parley.CodeNoQuorum {
		return err
	}
	if search, ok := errors.AsType[*client.SearchError](err); ok {
		noMajority := func(err error) bool { return parley.CodeOf(err) == parley.CodeNoQuorum }
		if !slices.ContainsFunc(slices.Collect(maps.Values(search.Servers)), noMajority) {
			return err
		}
	}
	return fmt.Errorf("%w; try --stale to read what the remaining nodes have", err)
}
