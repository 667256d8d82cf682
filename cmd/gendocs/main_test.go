package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/root"
)

func TestSettingsPageIsCurrent(t *testing.T) {
	if readText(t, "../../docs/settings.md") != formatSettings(root.NewCommand(&cli.App{})) {
		t.Error("docs/settings.md differs from the commands and their flags: run 'go generate ./cmd/gendocs'")
	}
}

// TestManPagesKeepEveryWord checks that neither Markdown nor roff takes a part of a help text for markup.
func TestManPagesKeepEveryWord(t *testing.T) {
	dir := t.TempDir()
	if err := run([]string{"man", dir}); err != nil {
		t.Fatal(err)
	}
	for _, cmd := range listCommands(root.NewCommand(&cli.App{})) {
		file := strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ".1"
		page := readText(t, filepath.Join(dir, file))
		if strings.Contains(page, "\n'") {
			t.Errorf("%s has a line that begins with an apostrophe, which roff would drop", file)
		}
		page = strings.NewReplacer(`\\`, `\`, `\&`, "").Replace(page) // undo the escapes of roff
		for word := range strings.FieldsSeq(cmd.Use + " " + cmd.Long + " " + cmd.Example) {
			if !strings.Contains(page, word) {
				t.Errorf("%s lacks %q", file, word)
			}
		}
	}
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
