package admin

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/cli"
	"github.com/parley-chat/parley/internal/files"
	"github.com/parley-chat/parley/internal/server"
)

const backupHelp = `Backup writes a copy of all users, messages and settings to a file. The node continues to
serve clients. The copy has everything that the cluster has acknowledged before.

  parley admin backup /backup/$(date +%F).parley
  parley admin backup - | ssh host 'cat > parley.backup'

With --since, it writes an incremental backup: only the changes since an older backup, which may
be incremental itself. 'parley restore' then needs all of them, back to the full backup.

  parley admin backup --since 1200.parley 1205.parley

Images and other files of messages need --files. All backups can share that directory, and
each one adds only what is new. 'parley backup prune' deletes from it.

  parley admin backup /backup/$(date +%F).parley --files /backup/files

An existing file is replaced when the new backup is complete. The file has the messages and
the hashes of passwords, so protect it. See also 'parley backup verify' and 'parley restore'.`

// backupCmd returns the command that makes a backup.
func (r *adminCmd) backupCmd() *cobra.Command {
	var older, dir string
	cmd := &cobra.Command{
		Use:   "backup FILE|-",
		Short: "Write a backup to a file, or to stdout",
		Long:  backupHelp,
		Args:  cli.ExactArgs("a file for the backup, or - for stdout"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, path := cmd.Context(), args[0]
			since, err := readSummary(older)
			if err != nil {
				return r.ReportJSON(r.json, fmt.Errorf("--since %s: %w", older, err))
			}
			receive := func(out io.Writer) error { return r.receiveBackup(ctx, out, since, dir) }
			if path == "-" { // without JSON, because stdout is the backup
				if cli.IsTerminal(r.Stdout) {
					return cli.Usagef("stdout is a terminal: name a file, or send the backup to another program")
				}
				return r.confirmBackup(ctx, dir, receive(r.Stdout))
			}
			if older != "" && mayDependOn(since, path) {
				return cli.Usagef("--since: the new backup may need %s, and would replace it: "+
					"name another file for the new one", path)
			}
			err = r.confirmBackup(ctx, dir, cli.WriteFileAtomic(path, receive))
			if err != nil || !r.json {
				return r.ReportJSON(r.json, err)
			}
			return cli.PrintJSON(r.Stdout, map[string]string{"backup": path})
		},
	}
	cmd.Flags().StringVar(&older, "since", "",
		"write an incremental backup, with the changes since the backup in this `file`")
	cmd.Flags().StringVar(&dir, "files", "", "also copy the files of messages to this `directory`")
	return cmd
}

// mayDependOn reports whether an incremental backup based on s could need the backup in path for a
// restore. A backup records only its direct base, so the answer is conservative: it is true for
// every backup that is not newer than s, except one that is itself based on s.
func mayDependOn(s fsm.BackupSummary, path string) bool {
	other, err := readSummary(path)
	return err == nil && other.Head.Index <= s.Head.Index && other.Head.Base != s.Sum
}

// readSummary returns the summary of the backup in a file, or a zero summary if path is "".
func readSummary(path string) (s fsm.BackupSummary, err error) {
	if path == "" {
		return s, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return s, err
	}
	defer f.Close()
	return fsm.ReadBackup(f)
}

// receiveBackup streams a backup from the node to out, and checks that it is complete. since is the
// base of an incremental backup, or zero for a full one. Unless dir is "", the files attached to
// messages are stored there.
func (r *adminCmd) receiveBackup(ctx context.Context, out io.Writer, since fsm.BackupSummary, dir string) (err error) {
	request := server.BackupRequest{BackupSummary: since}
	if dir != "" {
		request.Boundary = rand.Text()
		if request.Has, err = files.List(dir); err != nil {
			return fmt.Errorf("--files: %w", err)
		}
	}
	answer, err := r.client().Post(ctx, "backup", request)
	if err != nil {
		return err
	}
	defer answer.Close()
	readState := func(state io.Reader) error {
		_, err := fsm.ReadBackup(io.TeeReader(state, out))
		return err
	}
	if dir == "" {
		err = readState(answer)
	} else {
		err = r.receiveWithFiles(answer, request.Boundary, dir, readState)
	}
	if err != nil {
		return fmt.Errorf("the backup is not complete, try again: %w", err)
	}
	return nil
}

// confirmBackup tells the node that a backup has been stored, so that it updates the metric for the
// age of backups. If err is not nil, the backup failed, and confirmBackup only returns err.
func (r *adminCmd) confirmBackup(ctx context.Context, dir string, err error) error {
	if err != nil {
		return err
	}
	var done struct{ Files files.Amount }
	if err := r.call(ctx, "backup-done", server.AdminArgs{}, &done); err != nil {
		fmt.Fprintf(r.Stderr, "warning: the backup is complete, but the node has not recorded its time: %s\n",
			cli.Escape(err.Error()))
	}
	if dir == "" && done.Files.Files > 0 {
		fmt.Fprintf(r.Stderr, "warning: the backup has all messages, but not their %v: add --files DIR\n", done.Files)
	}
	return nil
}

func newBackupCmd(a *cli.App) *cobra.Command {
	var asJSON bool
	var dir string
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Check a backup, or export messages from it",
		Long:  "Backup reads backups. To make one, use 'parley admin backup'. To use one, use 'parley restore'.",
		Args:  cli.OnlySubcommands,
		RunE:  cli.ShowHelp,
	}
	verify := &cobra.Command{
		Use:   "verify FILE...",
		Short: "Check that a backup is complete and not damaged",
		Long: `Verify reads a whole backup and checks every byte and every record. It needs no cluster, but
as much memory as a node. The exit status is 0 if 'parley restore' can use the backup.
For an incremental backup, also name all backups that it is based on, back to the full one.`,
		Args: cli.MinArgs("the file with the backup"),
		RunE: func(_ *cobra.Command, args []string) error {
			info, err := fsm.BackupSet(args).Verify(func(parley.Message) {})
			aboutFiles := ""
			if err == nil {
				aboutFiles, err = verifyFiles(dir, info.Files)
			}
			switch {
			case err != nil:
				return a.ReportJSON(asJSON, err)
			case asJSON:
				return cli.PrintJSON(a.Stdout, info)
			}
			_, err = fmt.Fprintf(a.Stdout, "complete: %d users, the newest entry is from %s\n%s",
				info.Users, info.Time.Format(time.DateTime+" UTC"), aboutFiles)
			return err
		},
	}
	verify.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	verify.Flags().StringVar(&dir, "files", "", "also check the files of messages in this `directory`")
	cmd.AddCommand(verify, newExportCmd(a), newPruneCmd(a))
	return cmd
}
