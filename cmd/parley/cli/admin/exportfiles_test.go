package admin

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// TestExportedFilesStayInTheirDirectory has names that nodes do not accept today, because a backup
// may come from anywhere.
func TestExportedFilesStayInTheirDirectory(t *testing.T) {
	for name, want := range map[string]string{
		"graph.png": "graph.png", ".gitlab-ci.yml": ".gitlab-ci.yml", "Zürich 1..2.txt": "Zürich 1..2.txt",
		"": "file", ".": "file", "..": "file", "../../.ssh/authorized_keys": "file", "/etc/passwd": "file",
		"a/b": "file", `..\a`: "file", "a\x00b": "file", "\xff": "file",
	} {
		f := parley.File{ID: parley.FileID{1}, Name: name}
		if got := exportPath(f); got != f.ID.String()+"/"+want {
			t.Errorf("%q is exported as %q, want the name %q", name, got, want)
		}
	}
}
