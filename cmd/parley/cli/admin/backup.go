package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/backupdir"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/node/files"
)

const backupHelp = `Backup copies all users, messages and settings. The node continues to serve clients. The
copy has everything that the cluster has acknowledged before, and the hashes of passwords, so
protect it. See also 'parley backup verify' and 'parley restore'.

With --dir, it is all that cron has to run, every night or every few minutes:

  parley admin backup --dir /backup --keep 14d

It makes a full backup once a day, or if the previous backup is damaged or lacks its base.
Otherwise it makes an incremental one. It copies the files of messages, and verifies the result.
After a full backup, it deletes what is not needed to go back as far as --keep says. The exit
status is 0 only if the new backup can be restored. Only warnings and errors go to stderr.

With a file or -, it writes a full backup, and neither verifies nor deletes. An existing file is
replaced when the new backup is complete.

  parley admin backup before-upgrade.parley --files files
  parley admin backup - | ssh host 'cat > parley.backup'

Images and other files of messages then need --files.

A node that reaches no majority needs --stale. Its backup is marked as possibly out of date,
and no older backup is deleted for it.`

// backupCmd implements 'parley admin backup'.
type backupCmd struct {
	*adminCmd
	dir, keep string // for a directory of backups
	files     string // for a single backup
	options   adminapi.BackupOptions
	status    *cli.StatusLine
	staleAsOf time.Time // of the backup that was received; see [backupfile.Header.StaleAsOf]
}

func (r *adminCmd) backupCmd() *cobra.Command {
	b := &backupCmd{adminCmd: r}
	cmd := &cobra.Command{
		Use:   "backup --dir DIR | FILE | -",
		Short: "Write a backup to a directory of backups, a file or stdout",
		Long:  backupHelp,
		Args:  cli.MaxArgs(1),
		RunE:  b.run,
	}
	f := cmd.Flags()
	f.StringVar(&b.dir, "dir", "", "add a verified backup to this `directory`, and delete expired ones")
	f.StringVar(&b.keep, "keep", "14d", "with --dir: `duration` that a restore can go back; 0 for none")
	f.StringVar(&b.files, "files", "", "also copy the files of messages to this `directory`")
	f.BoolVar(&b.options.AllowStale, "stale", false, "if the node reaches no majority, back up what it has, marked as possibly out of date")
	f.Lookup("stale").Annotations = map[string][]string{cli.CommandLineOnly: nil} // PARLEY_STALE is for reading
	f.Lookup("dir").Annotations = map[string][]string{cli.CommandLineOnly: nil}   // PARLEY_DIR is for 'parley dev'
	return cmd
}

func (b *backupCmd) run(cmd *cobra.Command, args []string) error {
	b.status = cli.NewStatusLine(b.Stderr)
	if b.dir != "" {
		if len(args) > 0 || cli.IsExplicit(cmd, "files") {
			return cli.Usagef("--dir names all files by itself: leave out FILE and --files")
		}
		return b.toDirectory(cmd.Context())
	}
	if len(args) == 0 || args[0] == "" {
		return cli.Usagef("%s: give --dir DIR, a file for the backup, or - for stdout", cmd.CommandPath())
	}
	if info, err := os.Stat(args[0]); err == nil && info.IsDir() {
		return cli.Usagef("%s is a directory: write --dir before it, or name a file", args[0])
	}
	if cli.IsExplicit(cmd, "keep") {
		return cli.Usagef("--keep needs --dir")
	}
	if args[0] == "-" { // without JSON, because stdout is the backup
		if cli.IsTerminal(b.Stdout) {
			return cli.Usagef("stdout is a terminal: name a file, or send the backup to another program")
		}
		return b.toFile(cmd.Context(), "-")
	}
	if err := b.toFile(cmd.Context(), args[0]); err != nil || !b.json {
		return b.ReportJSON(b.json, err)
	}
	return cli.PrintJSON(b.Stdout, struct {
		Path      string    `json:"backup"`
		StaleAsOf time.Time `json:"as_of,omitzero"`
	}{args[0], b.staleAsOf})
}

// suggestStale adds a hint to the error of a node that reaches no majority.
func (b *backupCmd) suggestStale(err error) error {
	if b.options.AllowStale || parley.CodeOf(err) != parley.CodeNoQuorum {
		return err
	}
	return fmt.Errorf("%w; if the node runs without a majority, --stale backs up what it has", err)
}

// toFile writes a full backup to path, or to stdout if path is "-".
func (b *backupCmd) toFile(ctx context.Context, path string) error {
	receive := func(out io.Writer) error {
		_, err := b.receive(ctx, out, backupfile.Summary{}, b.files)
		return err
	}
	var err error
	if path == "-" {
		err = receive(b.Stdout)
	} else {
		err = cli.WriteFileAtomic(path, receive)
	}
	if err != nil {
		return err
	}
	if attached := b.confirm(ctx); b.files == "" && attached.Files > 0 {
		b.warn(fmt.Sprintf("the backup has all messages, but not their %v: add --files DIR", attached))
	}
	return nil
}

// receive streams a backup from the node to out, and checks that it is complete. base is that of an
// incremental backup, or zero for a full one. Unless filesDir is "", the files of messages are stored
// there, and lost is the amount of those that no node has.
func (b *backupCmd) receive(
	ctx context.Context, out io.Writer, base backupfile.Summary, filesDir string,
) (lost files.Amount, err error) {
	request := adminapi.BackupRequest{Summary: base, BackupOptions: b.options}
	if filesDir != "" {
		request.Boundary = rand.Text()
		if request.Has, err = files.List(filesDir); err != nil {
			return lost, err
		}
	}
	answer, err := adminapi.Backup.Open(ctx, b.client(), request)
	if err != nil {
		return lost, b.suggestStale(err)
	}
	defer answer.Close()
	defer b.status.Clear()
	in := io.TeeReader(answer, &byteCounter{status: b.status})
	readState := func(state io.Reader) error {
		summary, err := backupfile.Read(io.TeeReader(state, out))
		b.staleAsOf = summary.Head.StaleAsOf()
		return err
	}
	var report files.Report
	if filesDir == "" {
		err = readState(in)
	} else {
		report, err = receiveWithFiles(in, request.Boundary, filesDir, readState)
	}
	if err != nil {
		return lost, fmt.Errorf("the backup is not complete, try again: %w", err)
	}
	b.status.Clear()
	cli.WarnIfStaleBackup(b.Stderr, b.staleAsOf)
	if report.Lost.Files > report.KnownLost.Files { // only once, or cron would send a mail for each backup
		b.warn("the backup lacks " + describeLostFiles(report.Lost, b.staleAsOf))
	}
	return report.Lost, nil
}

// describeLostFiles says which files a backup lacks. Those of a stale backup may still be on other nodes.
func describeLostFiles(lost files.Amount, staleAsOf time.Time) string {
	if staleAsOf.IsZero() {
		return fmt.Sprintf("%v that no node has", lost)
	}
	return fmt.Sprintf("%v that no reachable node has", lost)
}

// byteCounter shows in a status line how many bytes have been written to it.
type byteCounter struct {
	status *cli.StatusLine
	bytes  int64
	shown  time.Time
}

func (c *byteCounter) Write(p []byte) (int, error) {
	c.bytes += int64(len(p))
	if time.Since(c.shown) > 100*time.Millisecond {
		c.shown = time.Now()
		c.status.Set("copying: " + parley.FormatSize(c.bytes))
	}
	return len(p), nil
}

// confirm tells the node that a backup has been stored, so that it updates the metric for the age of
// backups. It returns the amount of files that the cluster's messages have.
func (b *backupCmd) confirm(ctx context.Context) files.Amount {
	done, err := adminapi.RecordBackup.Call(ctx, b.client(), adminapi.StoredBackup{Stale: !b.staleAsOf.IsZero()})
	if err != nil {
		b.warn("the backup is complete, but the node has not recorded its time: " + err.Error())
	}
	return done.Files
}

func (b *backupCmd) warn(text string) {
	b.status.Clear()
	fmt.Fprintf(b.Stderr, "warning: %s\n", cli.Escape(text))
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
		Use:   "verify DIR | FILE...",
		Short: "Check that a backup is complete and not damaged",
		Long: `Verify reads a whole backup and checks every byte and every record. It needs no cluster, but
as much memory as a node. The exit status is 0 if 'parley restore' can use the backup.

` + cli.BackupArgsHelp + `

For a directory, it also warns of older backups that cannot be restored.`,
		Args: cli.MinArgs(cli.BackupArg),
		RunE: func(_ *cobra.Command, args []string) error {
			backup, err := backupdir.Select(args)
			if err != nil {
				return a.ReportJSON(asJSON, err)
			}
			if backup.Dir != "" {
				if err := backupdir.CheckAll(backup.Dir); err != nil {
					fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Escape(err.Error()))
				}
			}
			info, err := fsm.VerifyBackup(backup.Set, func(parley.Message) {})
			cli.WarnIfStaleBackup(a.Stderr, info.StaleAsOf)
			aboutFiles := ""
			if err == nil {
				aboutFiles, err = verifyFiles(a.Stderr, cmp.Or(dir, backup.Files), info.Files)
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
	cmd.AddCommand(verify, newExportCmd(a))
	return cmd
}
