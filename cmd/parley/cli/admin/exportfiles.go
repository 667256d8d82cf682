package admin

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/node/files"
)

// checkEmpty refuses a directory for exported files that has anything in it. Other commands read from
// the directory that --files names, so this also catches that mistake.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	switch {
	case len(entries) > 0:
		return cli.Usagef("--files: %s is not empty: name a new directory for the exported files. "+
			"--files-from names the directory of the backup's files", dir)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

// exportPath returns where a file goes within the directory of an export: ID/NAME. With a directory of
// its own, it keeps its name, and cannot replace another file or combine with one. The sender has chosen
// that name, so it is replaced unless it is one plain element of a path on this system.
func exportPath(f parley.File) string {
	name := f.Name
	if _, err := filepath.Localize(name); err != nil || name == "." || strings.ContainsAny(name, `/\`) {
		name = "file"
	}
	return f.ID.String() + "/" + name
}

// withExportPaths returns messages in which the name of each file is its exportPath.
func withExportPaths(messages []parley.Message) (renamed []parley.Message) {
	for _, m := range messages {
		if f, ok := m.Attributes.File(); ok {
			m.Attributes = m.Attributes.With(map[string]string{parley.AttrFileName: exportPath(f)})
		}
		renamed = append(renamed, m)
	}
	return renamed
}

// attachments returns the files of messages. It lists each file once, even if many messages have it.
func attachments(messages []parley.Message) (list []parley.File) {
	seen := make(map[parley.FileID]bool)
	for _, m := range messages {
		if f, ok := m.Attributes.File(); ok && !seen[f.ID] {
			seen[f.ID] = true
			f.Preview = 0 // it is not exported, and must not count
			list = append(list, f)
		}
	}
	return list
}

// exportFiles writes files from the backup's directory from to e.files. If some cannot be exported, it
// names them, writes the others, and fails.
func (e *exportCmd) exportFiles(list []parley.File, from string) error {
	if err := os.MkdirAll(e.files, 0o700); err != nil {
		return err
	}
	// Senders choose names and contents. If one of them owns the directory, his links must not lead out of it.
	to, err := os.OpenRoot(e.files)
	if err != nil {
		return err
	}
	defer to.Close()
	status := cli.NewStatusLine(e.Stderr)
	var written, failed []parley.File
	for i, f := range list {
		status.Set(fmt.Sprintf("exporting file %d of %d", i+1, len(list)))
		err := extractFile(to, from, f)
		status.Clear()
		if err == nil {
			written = append(written, f)
			continue
		}
		failed = append(failed, f)
		if files.IsLost(err) {
			err = fmt.Errorf("missing or damaged in %s", from)
		}
		fmt.Fprintf(e.Stderr, "not exported: %s: %s\n", cli.Escape(exportPath(f)), cli.Escape(err.Error()))
	}
	fmt.Fprintf(e.Stderr, "exported to %s: %v\n", cli.Escape(e.files), files.Sum(written))
	if len(failed) > 0 {
		return fmt.Errorf("the export lacks %v; if another directory has the backup's files, name it with --files-from",
			files.Sum(failed))
	}
	return nil
}

// extractFile writes a file to its exportPath in to. After an error, it leaves nothing.
func extractFile(to *os.Root, from string, f parley.File) error {
	dir := f.ID.String()
	if err := to.Mkdir(dir, 0o700); err != nil {
		return err
	}
	out, err := to.OpenFile(exportPath(f), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(files.Extract(out, from, f), out.Sync(), out.Close())
	}
	if err != nil {
		return errors.Join(err, to.RemoveAll(dir))
	}
	return nil
}
