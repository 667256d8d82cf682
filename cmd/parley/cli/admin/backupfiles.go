package admin

import (
	"fmt"
	"io"
	"mime/multipart"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/node/files"
)

// receiveWithFiles reads a multipart backup response. It passes the first part, the state, to
// readState, and stores the files from the second part in dir.
func receiveWithFiles(answer io.Reader, boundary, dir string, readState func(io.Reader) error) (files.Report, error) {
	parts := multipart.NewReader(answer, boundary)
	state, err := parts.NextPart()
	if err == nil {
		err = readState(state)
	}
	if err != nil {
		return files.Report{}, err
	}
	rest, err := parts.NextPart()
	if err != nil {
		return files.Report{}, err
	}
	return files.Import(dir, rest)
}

// verifyFiles checks that dir has intact copies of the files that a backup refers to, and returns a
// summary line. If dir is "", the line says that they were not checked. Files that the cluster had lost
// before the backup cause only a warning, because no backup can have them.
func verifyFiles(warnings io.Writer, dir string, named []parley.File) (line string, err error) {
	switch {
	case dir == "" && len(named) == 0:
		return "", nil
	case dir == "":
		return fmt.Sprintf("not checked: %v that its messages name; give their directory with --files\n",
			files.Sum(named)), nil
	}
	r, err := files.Verify(dir, named)
	switch {
	case err != nil:
	case len(r.Damaged) > 0:
		err = fmt.Errorf("missing or damaged in %s: %v; make a new backup after you have deleted %s",
			dir, r.Lost, strings.Join(r.Damaged, " "))
	case r.Lost.Files > r.KnownLost.Files:
		err = fmt.Errorf("missing in %s: %v; 'parley restore' can use the rest", dir, r.Lost)
	case r.Lost.Files > 0:
		fmt.Fprintf(warnings, "warning: the backup lacks %v that no node had\n", r.Lost)
	}
	return fmt.Sprintf("complete: %v\n", r.Whole), err
}
