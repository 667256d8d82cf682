package chat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/internal/photo"
)

// draft is a message to send, with an optional file to attach.
type draft struct {
	parley.Send
	fileName string // "" if there is no file
	file     io.ReadCloser
}

// maxUploads limits how often a file is uploaded when the cluster keeps asking for it again.
const maxUploads = 3

// sendDraft uploads the draft's file, if it has one, and sends the message. It tells the user if the
// file arrives changed. ctx carries --timeout, which does not apply to reading and uploading the file.
func sendDraft(
	ctx context.Context, q *cli.ClientCmd, cmd *cobra.Command, c *client.Client, s cli.Session, m draft,
) (parley.Result, error) {
	if m.fileName == "" {
		return s.Do(ctx, m.Send)
	}
	// Check the permission first: an upload that no message refers to still counts against the
	// user's quota. If the cluster is unreachable, this query also gives the clearest error.
	r, err := parley.Ask(ctx, c, parley.MaySend{From: m.From, To: m.To})
	token, _ := cli.ReadSecret(q.Login.TokenFile, cli.TokenEnv)
	maybeWebhook := token != "" && r.Code == parley.CodePermissionDenied // webhooks post without membership
	if err != nil && !maybeWebhook {
		return r, parley.NotSent(err)
	}
	content, err := m.readFile(ctx, c)
	if err != nil {
		return parley.Result{}, parley.NotSent(err)
	}
	content, hadLocation := photo.StripLocation(content)
	for try := 1; ; try++ {
		f, err := c.Upload(cmd.Context(), m.fileName, content)
		if err != nil {
			return parley.Result{}, parley.NotSent(err)
		}
		m.Attributes = m.Attributes.With(map[string]string{parley.AttrFile: f.ID.String()})
		ctx, cancel := q.WithTimeout(cmd.Context(), c)
		r, err := s.Do(ctx, m.Send)
		cancel()
		if r.Code == parley.CodeUploadAgain && try < maxUploads {
			continue
		}
		if err == nil && hadLocation {
			fmt.Fprintf(q.Stderr, "parley: %s was sent without its GPS location\n", cli.Escape(m.fileName))
		}
		if err == nil && f.Name != m.fileName {
			fmt.Fprintf(q.Stderr, "parley: %q was sent as %q, because its name is too long or could mislead\n",
				m.fileName, f.Name)
		}
		return r, err
	}
}

// openFile opens a file to attach, or standard input if path is "-". It also returns the file name
// that recipients will see.
func openFile(a *cli.App, path string) (file io.ReadCloser, name string, err error) {
	if path == "-" {
		return io.NopCloser(a.Stdin), "stdin", nil
	}
	file, err = os.Open(path)
	return file, filepath.Base(path), err
}

// readFile reads the attachment. It stops at the cluster's file size limit, because a device or a
// pipe may never reach EOF.
func (m draft) readFile(ctx context.Context, s parley.Service) ([]byte, error) {
	r, err := parley.Ask(ctx, s, parley.GetPolicy{})
	if err != nil {
		return nil, err
	}
	limit := r.Policy.WithDefaults().FileSize
	if limit < 0 {
		return nil, parley.Errorf(parley.CodePermissionDenied, "an administrator has turned files off").
			WithReason(parley.ReasonFilesDisabled)
	}
	content, err := io.ReadAll(io.LimitReader(m.file, limit+1))
	if int64(len(content)) <= limit {
		return content, err
	}
	size := fmt.Sprint("more than ", limit)
	if f, ok := m.file.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Size() > limit {
			size = fmt.Sprint(info.Size())
		}
	}
	return nil, parley.Errorf(parley.CodeBodyTooLarge,
		"%s has %s bytes: limit %d bytes (policy file-size)", m.fileName, size, limit).
		WithReason(parley.ReasonFileTooLarge)
}

func newFileCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var path string
	get := &cobra.Command{
		Use:   "get ROOM|USER [MESSAGE]",
		Short: "Save the file of a message",
		Long: `Get saves the newest file in a room, or in your direct messages with a user. For another one,
give the ID of its message, which 'parley history --ids' shows.

Without --output, the file gets its own name in this directory, and replaces no other file.
A name that begins with a dot or a dash needs --output, since the sender chose it.`,
		Example: "  parley file get '#ops' -o graph.png --user ann",
		Args:    cobra.MatchAll(cli.MinArgs(cli.RoomArg+" or the user's name"), cli.MaxArgs(2)),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var id parley.MessageID
			if len(args) == 2 {
				if id, err = parley.ParseMessageID(args[1]); err != nil {
					return cli.Usagef("%s", parley.Refusal(err).Detail)
				}
			}
			if path == "-" && cli.IsTerminal(q.Stdout) {
				return cli.Usagef("stdout is a terminal: name a file, or send the bytes to another program")
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, _ cli.Session) error {
				id, f, err := findFile(ctx, c, parley.History{Of: args[0], By: user}, id)
				if err != nil {
					return err
				}
				download := func(w io.Writer) error { return c.Download(cmd.Context(), args[0], id, w) }
				if path == "-" {
					return download(q.Stdout)
				}
				to := cmp.Or(path, filepath.Base(f.Name))
				// A shell runs a new .bash_profile unasked, and takes a file named -rf for options.
				if path == "" && strings.IndexAny(to, ".-") == 0 {
					return fmt.Errorf("the file is named %q, and programs may take that for their settings or options: "+
						"to save it, name a file with -o", to)
				}
				err = saveFile(to, path != "", download)
				result := map[string]any{"id": id, "file": f, "path": to}
				return q.PrintResult(err, result, "saved %s, %s", cli.Escape(to), parley.FormatSize(f.Size))
			})
		},
	}
	q.AddReadFlags(get)
	get.Flags().StringVarP(&path, "output", "o", "", "`file` to write, or - for stdout")
	cmd := &cobra.Command{
		Use:   "file",
		Short: "Get a file that somebody has sent",
		Long:  "File gets files. To send one, use 'parley send --file'.",
		Args:  cli.OnlySubcommands,
		RunE:  cli.ShowHelp,
	}
	cmd.AddCommand(get)
	return cmd
}

// findFile returns the file of the message with the given ID in a conversation, or the
// conversation's newest file if id is 0. It also returns the ID of that message.
func findFile(
	ctx context.Context, s parley.Service, q parley.History, id parley.MessageID,
) (parley.MessageID, parley.File, error) {
	if id != 0 {
		q.After, q.Limit = id-1, 1
	}
	for {
		r, err := parley.Ask(ctx, s, q)
		// A direct message that is not in the DM history may still be unread in the mailbox.
		if err == nil && id != 0 && (len(r.Messages) == 0 || r.Messages[0].ID != id) {
			r, _ = s.Get(ctx, parley.Inbox{User: q.By, After: id - 1, Limit: 1})
		}
		for _, m := range slices.Backward(r.Messages) {
			if f, ok := m.Attributes.File(); ok && (id == 0 || m.ID == id) {
				return m.ID, f, nil
			}
		}
		switch {
		case err != nil, id != 0:
			return 0, parley.File{}, cmp.Or[error](err, parley.ErrNoSuchFile)
		case len(r.Messages) == 0:
			return 0, parley.File{}, parley.Errorf(parley.CodeNoSuchFile, "%s has no message with a file", q.Of)
		}
		q.Before = r.Messages[0].ID
	}
}

// saveFile writes a download to path: atomically for regular files, directly for anything else. It
// fails if path exists and replace is not set.
func saveFile(path string, replace bool, download func(io.Writer) error) error {
	switch info, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist), err == nil && replace && info.Mode().IsRegular():
		return cli.WriteFileAtomic(path, download)
	case err == nil && !replace:
		return fmt.Errorf("%s exists: name a file with -o", cli.Escape(path))
	}
	out, err := os.Create(path) // a device or symlink, such as /dev/null, which a rename would replace
	if err != nil {
		return err
	}
	return errors.Join(download(out), out.Close())
}
