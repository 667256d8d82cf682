package root

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// TestSharedConfig checks that every command accepts a node's config file and environment, which
// operators also use for the commands that they type on the node's host.
func TestSharedConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "parley.toml")
	if err := os.WriteFile(file, []byte("members = ['n1=h1:7000', 'n2=h2:7000']\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PARLEY_JOIN", "true")
	var load func(cmd *cobra.Command)
	load = func(cmd *cobra.Command) {
		err := cmd.ParseFlags([]string{"--config", file})
		if err = cmp.Or(err, cli.LoadSettings(cmd)); err != nil {
			t.Errorf("%s: %v", cmd.CommandPath(), err)
		}
		if f := cmd.Flags().Lookup("join"); f != nil && f.Changed != (f.Value.Type() == "bool") {
			t.Errorf("%s --join is %s", cmd.CommandPath(), f.Value)
		}
		for _, sub := range cmd.Commands() {
			load(sub)
		}
	}
	load(NewCommand(&cli.App{}))
}

// TestDeployedSettings: the manifest for Kubernetes only
// has settings that exist. The certificate in its header names all nodes.
func TestDeployedSettings(t *testing.T) {
	root := NewCommand(&cli.App{})
	manifest, err := os.ReadFile("../../../../deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	known := make(map[string]bool)
	for flag := range cli.FlagNames(root) {
		known[cli.EnvName(flag)] = true
	}
	for _, name := range regexp.MustCompile(`name: (PARLEY_\w+)`).FindAllStringSubmatch(string(manifest), -1) {
		if !known[name[1]] {
			t.Errorf("%s is no setting", name[1])
		}
	}
	hosts := regexp.MustCompile(`subjectAltName=(\S+)`).FindStringSubmatch(string(manifest))
	for _, host := range regexp.MustCompile(`=([a-z0-9.-]+):7000`).FindAllStringSubmatch(string(manifest), -1) {
		if !slices.Contains(strings.Split(hosts[1], ","), "DNS:"+host[1]) { // OpenSSL accepts no *.parley-nodes
			t.Errorf("the certificate is not for %s", host[1])
		}
	}
}

// TestServeHelp: operators can read the help text, and it does not grow for ever.
func TestServeHelp(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), []string{"serve", "--help"}, nil, &out, &out); err != nil {
		t.Fatal(err)
	}
	flags := 0
	for line := range strings.Lines(out.String()) {
		if strings.HasPrefix(line, "      --") {
			flags++
		}
		if utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > 100 {
			t.Errorf("longer than 100 columns: %s", line)
		}
	}
	if flags == 0 || flags > 33 {
		t.Errorf("%d flags, want at most 33: make a constant of what no operator has to change", flags)
	}
}
