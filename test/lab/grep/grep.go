// Package grep searches every byte of the files in a directory, for tests.
package grep

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// Files returns the paths of the files below dir that have a text in their name, or anywhere in their
// bytes. It skips a file that is deleted during the search.
func Files(dir, text string) (paths []string, err error) {
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if strings.Contains(e.Name(), text) || bytes.Contains(content, []byte(text)) {
			paths = append(paths, path)
		}
		return err
	})
	return paths, err
}
