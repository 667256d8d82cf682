// Package overlay patches source files for the go command's -overlay flag, without changing them
// on disk. Tests use it to build variants of the binary, such as mutants or a future version.
package overlay

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Edit replaces a text that occurs exactly once in a file.
type Edit struct{ File, From, To string }

// Parse reads lines such as "key: value", and edits:
//
//	file: path in the module
//	<<<
//	the lines to replace
//	===
//	the new lines
//	>>>
//
// There can be several edits, also in several files.
func Parse(text string) (values map[string]string, edits []Edit, err error) {
	values = make(map[string]string)
	for text != "" {
		var line string
		line, text, _ = strings.Cut(text, "\n")
		key, value, ok := strings.Cut(line, ": ")
		switch {
		case ok:
			values[key] = value
		case line == "<<<":
			e := Edit{File: values["file"]}
			var ok1, ok2 bool
			e.From, text, ok1 = strings.Cut(text, "===\n")
			e.To, text, ok2 = strings.Cut(text, ">>>\n")
			if !ok1 || !ok2 || e.File == "" || e.From == "" || e.From == e.To {
				return nil, nil, errors.New("an edit is not complete, or changes nothing")
			}
			edits = append(edits, e)
		case line != "":
			return nil, nil, fmt.Errorf("line %q", line)
		}
	}
	return values, edits, nil
}

// Apply returns the changed files of the module at root, by their full paths.
func Apply(root string, edits []Edit) (map[string]string, error) {
	texts := make(map[string]string)
	for _, e := range edits {
		path := filepath.Join(root, e.File)
		text, ok := texts[path]
		if !ok {
			b, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			text = string(b)
		}
		if n := strings.Count(text, e.From); n != 1 {
			return nil, fmt.Errorf("%s has these lines %d times, not once; adapt the edit to the code:\n%s", e.File, n, e.From)
		}
		texts[path] = strings.Replace(text, e.From, e.To, 1)
	}
	return texts, nil
}

// Write writes the files to dir, and returns the path of the file for the flag -overlay.
func Write(dir string, texts map[string]string) (path string, err error) {
	replace := make(map[string]string)
	for file, text := range texts {
		replace[file] = filepath.Join(dir, strings.ReplaceAll(file, string(filepath.Separator), "_"))
		if err := os.WriteFile(replace[file], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, b, 0o600)
}
