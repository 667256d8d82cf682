package admin

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/backupdir"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/transcript"
)

const exportHelp = `Export prints messages from a backup, with replies, reactions and edits. It needs no cluster,
but as much memory as a node.

--room exports a room. --user exports what a user has written anywhere, and the direct
messages to the user. With both, it exports what the user has written in the room.

--files writes the files of these messages to a new directory, as they were sent. Each becomes
ID/NAME there; the output has both. If one is missing, the exit status is 1.

` + cli.BackupArgsHelp + `

A time is ` + transcript.TimeExamples + `.
Without Z, it is local time. A day in --until is included. The output has times in UTC.`

// exportCmd implements 'parley backup export'.
type exportCmd struct {
	*cli.App
	room, user, since, until, format string

	files     string // where to write the files of messages; "" for nowhere
	filesFrom string // where the backup has them
}

func newExportCmd(a *cli.App) *cobra.Command {
	e := &exportCmd{App: a}
	cmd := &cobra.Command{
		Use:   "export DIR | FILE...",
		Short: "Print the messages of a room or a user from a backup",
		Long:  exportHelp,
		Example: `  parley backup export /backup --room '#ops' --since 2026-11-01 --until 2026-11-30
  parley backup export night.parley --user carl --format json --files carl`,
		Args: cli.MinArgs(cli.BackupArg),
		RunE: func(_ *cobra.Command, args []string) error { return e.run(args) },
	}
	f := cmd.Flags()
	f.StringVar(&e.room, "room", "", "`name` of the room")
	f.StringVar(&e.user, "user", "", "`name` of the user")
	f.StringVar(&e.since, "since", "", "only messages from this `time` on")
	f.StringVar(&e.until, "until", "", "only messages up to this `time`")
	f.StringVar(&e.format, "format", "markdown",
		"`format` of the output: markdown, or json with one message in each line")
	f.StringVar(&e.files, "files", "", "write the files of the messages to this new `directory`")
	f.StringVar(&e.filesFrom, "files-from", "", "`directory` with the backup's files (default: files, beside the backup)")
	f.Lookup("files").Annotations = map[string][]string{cli.CommandLineOnly: nil} // other commands read from it
	// An administrator's own PARLEY_USER must not silently restrict the export to that user.
	f.Lookup("user").Annotations = map[string][]string{cli.CommandLineOnly: nil}
	return cmd
}

func (e *exportCmd) run(args []string) error {
	period, err := transcript.ParsePeriod(e.since, e.until, time.Now())
	writers := map[string]func(io.Writer, []parley.Message) error{"markdown": exportMarkdown, "json": exportJSON}
	write := writers[e.format]
	switch {
	case err != nil:
		return cli.Usagef("%w", err)
	case write == nil:
		return cli.Usagef("--format: %q is neither markdown nor json", e.format)
	case e.room == "" && e.user == "":
		return cli.Usagef("parley backup export: give --room or --user")
	case e.room != "" && !name.IsRoom(e.room):
		return cli.Usagef("--room: %q does not begin with #", e.room)
	case name.IsRoom(e.user):
		return cli.Usagef("--user: %q is a room: give it as --room", e.user)
	}
	if e.files != "" {
		if err := checkEmpty(e.files); err != nil {
			return err
		}
	}
	backup, err := backupdir.Select(args)
	if err != nil {
		return err
	}
	var messages []parley.Message
	matched := false // a deleted user has no account in the backup, but may have messages
	info, err := fsm.VerifyBackup(backup.Set, func(m parley.Message) {
		if !e.matches(m) {
			return
		}
		matched = true
		if period.Has(m.Time) {
			messages = append(messages, m)
		}
	})
	if err != nil {
		return err
	}
	cli.WarnIfStaleBackup(e.Stderr, info.StaleAsOf)
	for _, wanted := range []string{e.room, e.user} {
		if wanted != "" && !matched && !info.Has(wanted) {
			return fmt.Errorf("the backup has no %s: check the name, or take another backup", wanted)
		}
	}
	attached := attachments(messages)
	if e.files != "" && e.format == "markdown" { // JSON has the IDs anyway
		messages = withExportPaths(messages)
	}
	out := bufio.NewWriter(e.Stdout)
	if err := cmp.Or(write(out, messages), out.Flush()); err != nil {
		return err
	}
	fmt.Fprintf(e.Stderr, "exported messages: %d; the newest entry of the backup is from %s\n",
		len(messages), info.Time.Format(time.DateTime+" UTC"))
	if e.files == "" {
		return nil
	}
	return e.exportFiles(attached, cmp.Or(e.filesFrom, backup.Files, backupdir.FilesDir(filepath.Dir(args[0]))))
}

func (e *exportCmd) matches(m parley.Message) bool {
	inRoom := e.room == "" || name.Same(m.To, e.room)
	ofUser := e.user == "" || name.Same(m.From, e.user) || name.Same(m.To, e.user)
	return inRoom && ofUser
}

func exportJSON(w io.Writer, messages []parley.Message) error {
	for _, m := range messages {
		if err := cli.PrintMessage(w, m, m.To, true); err != nil {
			return err
		}
	}
	return nil
}

// exportMarkdown groups messages by conversation and writes a Markdown transcript of each.
func exportMarkdown(w io.Writer, messages []parley.Message) error {
	conversations := make(map[string][]parley.Message)
	for _, m := range messages {
		title := m.To
		if !name.IsRoom(m.To) {
			from := cmp.Or(m.From, "(anonymous)")
			title = min(from, m.To) + " and " + max(from, m.To)
		}
		conversations[title] = append(conversations[title], m)
	}
	for i, title := range slices.Sorted(maps.Keys(conversations)) {
		if i > 0 {
			fmt.Fprintln(w)
		}
		if err := transcript.Markdown(w, title, conversations[title], cli.EscapeKeepTabs); err != nil {
			return err
		}
	}
	return nil
}
