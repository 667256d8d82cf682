package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/BurntSushi/toml"
	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/internal/server"
)

func TestSettings(t *testing.T) {
	parse := func(args ...string) (server.Settings, error) {
		s := &settings{}
		cmd := newServeCmd(&App{})
		cmd.ResetFlags()
		for _, g := range s.flagGroups() {
			cmd.Flags().AddFlagSet(g)
		}
		base := []string{"--name", "n1", "--data", "d", "--certs", "c", "--members", "n2=h2:7000,n1=h1:7000"}
		if err := cmd.ParseFlags(append(base, args...)); err != nil {
			return s.Settings, err
		}
		err := s.check()
		return s.Settings, err
	}
	s, err := parse("--client-listen", "192.0.2.1:3000")
	if err != nil {
		t.Fatal(err)
	}
	if s.Node.ClientAddr != "192.0.2.1:3000" || len(s.Peers) != 2 || s.Peers["n2"] != "h2:7000" {
		t.Errorf("client address %s, peers %v", s.Node.ClientAddr, s.Peers)
	}
	s, err = parse("--client-listen", ":4000", "--max-body", "1MiB")
	if err != nil {
		t.Fatal(err)
	}
	if a := s.Node.ClientAddr; strings.HasPrefix(a, ":") || !strings.HasSuffix(a, ":4000") {
		t.Errorf("client address %s", a)
	}
	s, err = parse("--trusted-proxies", "10.0.0.5, 10.1.0.0/16", "--trusted-proxies", "fe80::1%eth0,::ffff:10.0.0.6")
	if got := fmt.Sprint(s.TrustedProxies); err != nil || got != "[10.0.0.5/32 10.1.0.0/16 fe80::1/128 10.0.0.6/32]" {
		t.Errorf("trusted proxies: %s, %v", got, err)
	}
	for _, args := range [][]string{
		{"--max-body", "2MiB"}, {"--max-conns", "0"}, {"--heartbeat-timeout", "0s"}, {"--client-advertise", "x"},
		{"--web-origin", "chat.example.org"}, {"--web-origin", "https://chat.example.org/"},
		{"--trusted-proxies", "balancer"}, {"--trusted-proxies", "10.0.0.1:80"}, {"--trusted-proxies", "::ffff:10.0.0.0/104"},
	} {
		if _, err := parse(args...); ExitCode(err) != ExitUsage {
			t.Errorf("%v: %v", args, err)
		}
	}
}

// TestSharedConfig: a node's config file and environment are also those of the commands that
// somebody types beside it.
func TestSharedConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "parley.toml")
	if err := os.WriteFile(file, []byte("members = ['n1=h1:7000', 'n2=h2:7000']\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PARLEY_JOIN", "true")
	var load func(cmd *cobra.Command)
	load = func(cmd *cobra.Command) {
		err := cmd.ParseFlags([]string{"--config", file})
		if err = cmp.Or(err, LoadSettings(cmd)); err != nil {
			t.Errorf("%s: %v", cmd.CommandPath(), err)
		}
		if f := cmd.Flags().Lookup("join"); f != nil && f.Changed != (f.Value.Type() == "bool") {
			t.Errorf("%s --join is %s", cmd.CommandPath(), f.Value)
		}
		for _, sub := range cmd.Commands() {
			load(sub)
		}
	}
	load(newRootCmd(&App{}))
}

// TestDeployedSettings: the manifest for Kubernetes and the config file of the Debian package only
// have settings that exist. The certificates for Kubernetes name all nodes.
func TestDeployedSettings(t *testing.T) {
	root := newRootCmd(&App{})
	manifest, err := os.ReadFile("../../deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	known := make(map[string]bool)
	for flag := range FlagNames(root) {
		known[EnvName(flag)] = true
	}
	for _, name := range regexp.MustCompile(`name: (PARLEY_\w+)`).FindAllStringSubmatch(string(manifest), -1) {
		if !known[name[1]] {
			t.Errorf("%s is no setting", name[1])
		}
	}
	hosts := regexp.MustCompile(`--hosts (\S+)`).FindStringSubmatch(string(manifest))
	for _, host := range regexp.MustCompile(`=([a-z0-9.-]+):7000`).FindAllStringSubmatch(string(manifest), -1) {
		if !slices.Contains(strings.Split(hosts[1], ","), host[1]) { // OpenSSL accepts no *.parley-nodes
			t.Errorf("the certificates are not for %s", host[1])
		}
	}
	var file map[string]any
	config, err := os.ReadFile("../../deploy/debian/parley.toml")
	if err == nil {
		err = errors.Join(toml.Unmarshal(config, &file), CheckConfigKeys(root, file))
	}
	if err != nil {
		t.Error(err)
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
	if flags == 0 || flags > 30 {
		t.Errorf("%d flags, want at most 30: make a constant of what no operator has to change", flags)
	}
}
