package root

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// TestGoBlock: the example for Go in docs/integrations.md compiles.
func TestGoBlock(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/integrations.md")
	if err != nil {
		t.Fatal(err)
	}
	_, code, found := strings.Cut(string(page), "```go\n")
	if !found {
		t.Fatal("the page has no block of Go")
	}
	code, _, _ = strings.Cut(code, "```")
	file := filepath.Join(t.TempDir(), "example.go")
	code = `package example

import (
	"context"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

func example(ctx context.Context) error {
` + code + "return nil\n}\n"
	if err := os.WriteFile(file, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "vet", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestHelp: each command and flag has a description, on at most 100 columns.
func TestHelp(t *testing.T) {
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		var help strings.Builder
		cmd.SetOut(&help)
		if err := cmd.Help(); err != nil {
			t.Error(err)
		}
		for _, line := range strings.Split(help.String(), "\n") {
			if utf8.RuneCountInString(line) > 100 {
				t.Errorf("%s --help: more than 100 columns: %s", cmd.CommandPath(), line)
			}
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Usage == "" {
				t.Errorf("%s --%s has no description", cmd.CommandPath(), f.Name)
			}
		})
		if cmd.Short == "" {
			t.Errorf("%s has no description", cmd.CommandPath())
		}
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(NewCommand(&cli.App{}))
}
