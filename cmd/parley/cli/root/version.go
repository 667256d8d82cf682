package root

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
)

func newVersionCmd(a *cli.App) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			v := server.BuildVersion()
			if asJSON {
				return cli.PrintJSON(a.Stdout, v)
			}
			built := ""
			if v.Revision != "" {
				built = fmt.Sprintf(" (commit %.12s of %s)", v.Revision, v.Time)
			}
			_, err := fmt.Fprintf(a.Stdout, "parley %s%s %s %s\n", v.Version, built, v.Go, v.Platform)
			return err
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}
