package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/backupdir"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/node/files"
)

// toDirectory implements 'parley admin backup --dir'.
func (b *backupCmd) toDirectory(ctx context.Context) error {
	keep, ok := server.ParseDuration(b.keep)
	if !ok {
		return cli.Usagef("--keep: %q is not a duration such as 14d or 12h", b.keep)
	}
	result, err := backupdir.Job{
		Dir:  b.dir,
		Keep: keep,
		Origin: func() (fsm.BackupOrigin, error) {
			origin, err := adminapi.GetBackupOrigin.Call(ctx, b.client(), b.options)
			return origin, b.suggestStale(err)
		},
		Fetch: func(w io.Writer, base backupfile.Summary, filesDir string) (files.Amount, error) {
			return b.receive(ctx, w, base, filesDir)
		},
		Progress: b.status.Set,
		Warn:     b.warn,
	}.Run(ctx)
	b.status.Clear()
	if result.Path != "" {
		b.confirm(ctx)
	}
	switch {
	case err != nil:
		return b.ReportJSON(b.json, cmp.Or(ctx.Err(), err))
	case b.json:
		return cli.PrintJSON(b.Stdout, result)
	}
	_, err = fmt.Fprintln(b.Stdout, describeResult(result))
	return err
}

// describeResult returns one line, for the log of a cron job.
func describeResult(r backupdir.Result) string {
	kind := "incremental"
	if r.Full {
		kind = "full"
	}
	line := fmt.Sprintf("%s backup, verified: %s (%s)", kind, cli.Escape(r.Path), parley.FormatSize(r.Bytes))
	if !r.StaleAsOf.IsZero() {
		line += "; possibly out of date"
	}
	if r.LostFiles.Files > 0 {
		line += "; it lacks " + describeLostFiles(r.LostFiles, r.StaleAsOf)
	}
	if r.Deleted > 0 || r.DeletedFiles.Files > 0 {
		line += fmt.Sprintf("; expired backups deleted: %d, with %v", r.Deleted, r.DeletedFiles)
	}
	return line
}
