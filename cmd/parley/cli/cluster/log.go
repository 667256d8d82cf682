package cluster

import (
	"bufio"
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/node"
)

const logHelp = `Log prints entries of the replicated log, with the commands in them. It reads the
data directory of a stopped node, and changes nothing there:

  parley log --data /var/lib/parley
  parley log --data /var/lib/parley --from 4711 --to 4711

The output has the texts of messages, but no passwords, tokens or keys. It shows what was
requested: a command in the log may have been refused when it was applied, and the newest
entries may not be committed.`

func newLogCmd(a *cli.App) *cobra.Command {
	var dir string
	var from, to uint64
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Print the log of a stopped node",
		Long:  logHelp,
		Args:  cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			switch {
			case dir == "":
				return cli.Usagef("--data is needed: the data directory of the node")
			case to != 0 && from > to:
				return cli.Usagef("--from %d is after --to %d", from, to)
			}
			return a.ReportJSON(asJSON, printLog(a, dir, from, to, asJSON))
		},
	}
	cmd.Flags().StringVar(&dir, "data", "", "data `directory` of the node")
	cmd.Flags().Uint64Var(&from, "from", 0, "`index` of the first entry (default: 20 entries up to the last one)")
	cmd.Flags().Uint64Var(&to, "to", 0, "`index` of the last entry (default: the newest one)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object per line: index, term, time, text")
	return cmd
}

// printLog prints entries of the log in a data directory. If from or to is 0, it takes the default.
func printLog(a *cli.App, dir string, from, to uint64, asJSON bool) error {
	var first, last uint64
	err := node.ReadLog(dir, func(e node.LogEntry) { first, last = cmp.Or(first, e.Index), e.Index })
	if last == 0 {
		return cmp.Or(err, fmt.Errorf("the log in %s has no entries", dir))
	}
	if err != nil {
		err = fmt.Errorf("cannot read the log after entry %d: %w", last, err)
	}
	to = cmp.Or(to, last)
	from = cmp.Or(from, max(first, to-min(to, 19)))
	for _, i := range []uint64{to, from} {
		switch {
		case i > last && err != nil:
			return err
		case i < first || i > last:
			return fmt.Errorf("entry %d is not in the log, which has entries %d to %d", i, first, last)
		}
	}
	out := bufio.NewWriter(a.Stdout)
	again := node.ReadLog(dir, func(e node.LogEntry) {
		if e.Index < from || e.Index > to {
			return
		}
		at, text := e.Describe()
		if asJSON {
			_ = cli.PrintJSON(out, struct { // Flush returns the error
				Index uint64    `json:"index"`
				Term  uint64    `json:"term"`
				Time  time.Time `json:"time,omitzero"`
				Text  []string  `json:"text"`
			}{e.Index, e.Term, at, text})
			return
		}
		fmt.Fprintf(out, "entry %d of term %d", e.Index, e.Term)
		if !at.IsZero() {
			fmt.Fprint(out, at.Format(", 2006-01-02 15:04:05.000 UTC"))
		}
		fmt.Fprintln(out)
		for _, line := range text {
			fmt.Fprintf(out, "  %s\n", cli.Escape(line))
		}
	})
	return cmp.Or(out.Flush(), err, again)
}
