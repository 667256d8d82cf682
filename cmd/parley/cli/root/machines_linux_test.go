package root

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/lab/netns"
)

// TestThreeMachines runs the commands of docs/operations.md: setup, restart, replacement, recover and
// restore. It has no certificate authority; test/setup has one.
func TestThreeMachines(t *testing.T) {
	t.Parallel()
	runOnMachines(t, "manual.sh")
}

// TestSetupFailures checks that init and join say what to do, harm nothing, and can be repeated.
func TestSetupFailures(t *testing.T) {
	t.Parallel()
	runOnMachines(t, "failures.sh")
}

// manualBlocks names the blocks of docs/operations.md that the scripts use. Each is the first one with the text.
var manualBlocks = map[string]string{
	"init": "parley init", "join": "parley join", "restart": "systemctl restart", "replace": "parley member remove",
	"move-data": "mv -T /var/lib/parley", "restore": "parley restore", "recover": "parley recover",
	"backup": "parley admin backup",
}

// runOnMachines runs a script of testdata/machines. It reaches the hosts host1 to host4 with "ssh". Each has its
// own network namespace, /etc and /var/lib, and a stand-in for systemctl.
func runOnMachines(t *testing.T, script string) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	hosts := []string{"host1", "host2", "host3", "host4"}
	network, err := netns.New(hosts...)
	if errors.Is(err, netns.ErrUnavailable) {
		t.Skip(err) // it needs root
	}
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/machines")); err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	blocks := docBlocks(t, "../../../../docs/operations.md")
	for name, text := range manualBlocks {
		i := slices.IndexFunc(blocks, func(b docBlock) bool { return b.lang == "sh" && strings.Contains(b.text, text) })
		if i < 0 {
			t.Fatalf("the manual has no block with %q", text)
		}
		write("manual/"+name, "#!/bin/bash -e\n"+strings.NewReplacer("TOKEN", `"$1"`, "/backup", "backup").Replace(blocks[i].text))
	}
	env := []string{"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "PARLEY_ACME=none", "PARLEY_HEARTBEAT_TIMEOUT=3s", longTimeoutEnv}
	for _, host := range hosts {
		write(host+"/enter", "#!/bin/sh\nexec "+strings.Join(network.Command(host, []string{`"$@"`}), " ")+"\n")
		write(host+"/etc/passwd", "parley:x:999:999::/var/lib/parley:/bin/false\n")
		write(host+"/lib/log", "")
		env = append(env, fmt.Sprintf("%s=%s", host, network.Addr(host)))
	}

	ctx, cancel := context.WithTimeout(t.Context(), 5*wait.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = dir, env, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID} // all nodes end with the script
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
		for _, host := range hosts {
			log, _ := os.ReadFile(filepath.Join(dir, host, "lib/log"))
			t.Logf("the log of %s:\n%s", host, log)
		}
	}
}
