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

	"github.com/parley-chat/parley/internal/lab/netns"
	"github.com/parley-chat/parley/internal/lab/wait"
)

// docBlock is a block of code in a page of documentation.
type docBlock struct {
	line int
	lang string
	text string
	skip string // why the block cannot be tested, "" if it can
}

// docBlocks reads the code blocks of a page, which may be part of a list. A comment
// <!-- not tested: why --> marks the next block.
func docBlocks(t *testing.T, file string) (blocks []docBlock) {
	t.Helper()
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var b *docBlock
	indent, skip := "", ""
	for i, line := range strings.Split(string(page), "\n") {
		before, lang, fence := strings.Cut(line, "```")
		switch why, marks := strings.CutPrefix(strings.TrimSpace(line), "<!-- not tested: "); {
		case fence && b == nil:
			b, indent = &docBlock{line: i + 1, lang: lang, skip: skip}, before
			skip = ""
		case fence:
			blocks = append(blocks, *b)
			b = nil
		case b != nil:
			b.text += strings.TrimPrefix(line, indent) + "\n"
		case marks:
			skip = strings.TrimSuffix(why, " -->")
		}
	}
	return blocks
}

// onlyLoopback runs a program in a network of its own, whose ports are all free.
func onlyLoopback() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if os.Geteuid() != 0 {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
	}
	return attr
}

// TestShellBlocks runs what the documentation tells readers to type, in the order of
// the page and in an empty directory.
func TestShellBlocks(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip(err)
	}
	program, err := exec.LookPath("parley")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"README.md", "docs/api.md", "docs/operations.md"} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			// The docs run 'parley dev' in a second terminal; the shim below runs it in the
			// background.
			script := `set -eE
ip link set lo up
trap 'echo "FAILED in line $line"' ERR
trap '[ ! -f dev.pid ] || kill $(cat dev.pid) && wait' EXIT
`
			run, skipped := 0, 0
			for _, b := range docBlocks(t, "../../../"+file) {
				switch {
				case b.skip != "":
					skipped++
					continue
				case b.lang == "console": // the first line is a command, the others are its input
					command, input, _ := strings.Cut(strings.TrimPrefix(b.text, "$ "), "\n")
					b.text = command + " <<'END'\n" + input + "END\n"
				case b.lang != "sh" && b.lang != "bash":
					continue
				}
				run++
				script += fmt.Sprintf("line=%d\n%s", b.line, b.text)
			}
			dir := t.TempDir()
			shim := fmt.Sprintf(`#!/bin/bash
[ "$1" = dev ] || exec %[1]s "$@"
%[1]s "$@" -- %[2]s > dev.log 2>&1 &
echo $! > dev.pid
until grep ^ready dev.log; do kill -0 $! && sleep 0.05 || exit; done
`, program, slowMachineFlags)
			if err := os.WriteFile(filepath.Join(dir, "parley"), []byte(shim), 0o700); err != nil {
				t.Fatal(err)
			}
			// The program is built already, and there is no source here.
			if err := os.WriteFile(filepath.Join(dir, "go"), []byte("#!/bin/bash\n[ $1 != run ] || exec parley \"${@:3}\"\n"), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, ".curlrc"), []byte("fail-with-body"), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command("bash", "-c", script)
			cmd.Dir, cmd.SysProcAttr = dir, onlyLoopback()
			cmd.Env = []string{longTimeoutEnv, noConfigEnv, "HOME=" + dir, "PATH=" + dir + ":" + os.Getenv("PATH")}
			out, err := cmd.CombinedOutput()
			if errors.Is(err, syscall.EPERM) {
				t.Skip("this machine cannot make network namespaces")
			}
			if err != nil {
				t.Errorf("%v\n%s", err, out)
			}
			t.Logf("%s: %d shell blocks were run, %d skipped", file, run, skipped)
		})
	}
}

// TestThreeMachines does what docs/operations.md says in "Three machines", on three
// hosts with files of their own.
func TestThreeMachines(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	hosts := []string{"host1", "host2", "host3"}
	network, err := netns.New(hosts...)
	if errors.Is(err, netns.ErrUnavailable) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	blocks := docBlocks(t, "../../../docs/operations.md")
	config, certificates, serve, status, closeChat := blocks[0].text, blocks[1].text, blocks[2].text, blocks[3].text, blocks[4].text

	dir := t.TempDir()
	sh := func(script string) {
		t.Helper()
		cmd := exec.Command("bash", "-e", "-c", script)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	const environment = "PARLEY_CONFIG=/etc/parley/parley.toml\nPARLEY_HEARTBEAT_TIMEOUT=3s\n" +
		"PARLEY_JOIN_SECRET=0123456789abcdef\nPARLEY_OPEN=true\n" + longTimeoutEnv // the first as step 1 says
	// on returns a command that runs script on a host, with its own /etc and /var/lib bind-mounted.
	on := func(host, script string) *exec.Cmd {
		script = fmt.Sprintf("cd %s/%s && mount --bind etc /etc && mount --bind lib /var/lib\nexport $(cat /etc/environment)\n%s", dir, host, script)
		argv := network.Command(host, []string{"unshare", "--mount", "bash", "-e", "-c", script})
		return exec.Command(argv[0], argv[1:]...)
	}
	sh(certificates)
	for i, host := range hosts {
		node := fmt.Sprint("n", i+1)
		sh(fmt.Sprintf("mkdir -p %[1]s/etc/parley/certs %[1]s/lib/parley; cp certs/ca.pem certs/%[2]s.pem certs/%[2]s-key.pem %[1]s/etc/parley/certs", host, node))
		own := strings.NewReplacer(`= "n1"`, `= "`+node+`"`, `= "host1:3000"`, `= "`+host+`:3000"`).Replace(config)
		names := "127.0.0.1 localhost\n"
		for _, h := range hosts {
			names += network.Addr(h) + " " + h + "\n"
		}
		for file, text := range map[string]string{"parley/parley.toml": own, "hosts": names, "environment": environment} {
			if err := os.WriteFile(filepath.Join(dir, host, "etc", file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		running := on(host, strings.Replace(serve, "parley serve", "exec parley serve", 1))
		if err := running.Start(); err != nil {
			t.Fatal(err)
		}
		pid := filepath.Join(dir, host, "lib/pid")
		if err := os.WriteFile(pid, fmt.Append(nil, running.Process.Pid), 0o600); err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		go func() { running.Wait(); close(ended) }()
		defer func() { sh("kill -9 $(cat " + pid + ")"); running.Process.Kill(); <-ended }()
	}
	const open = "everybody who reaches n1, n2, n3 can join the chat"
	var out []byte
	for end := time.Now().Add(wait.Timeout); strings.Count(string(out), " yes\n") < 3 || !strings.Contains(string(out), open); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("parley status: %s", out)
		}
		out, _ = on("host2", status).CombinedOutput()
	}
	if out, err := on("host3", closeChat+"parley admin status").CombinedOutput(); err != nil || strings.Contains(string(out), open) {
		t.Errorf("after the chat was closed: %v\n%s", err, out)
	}

	// The rolling restart, with an ssh, an scp and a systemctl for these hosts.
	with := func(text string) string {
		return blocks[slices.IndexFunc(blocks, func(b docBlock) bool { return strings.Contains(b.text, text) })].text
	}
	script := `set -e
scp() {
  to=${@: -1}
  cp "${@:1:$#-1}" ${to/://}
}
ssh() {
  case $1 in
`
	for _, host := range hosts {
		cmd := on(host, `systemctl() {
  old=$(cat /var/lib/pid)
  kill $old
  while grep -q serve /proc/$old/cmdline; do sleep 0.1; done 2> /dev/null
  parley serve > /var/lib/log 2>&1 &
  echo $! > /var/lib/pid
}
"$@"`)
		script += host + ") command"
		for _, arg := range cmd.Args {
			script += " '" + arg + "'"
		}
		script += ` "$@";;` + "\n"
	}
	script += "  esac\n}\n"
	remote := func(commands string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 2*wait.Timeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, "bash", "-c", script+commands)
		cmd.Dir, cmd.WaitDelay = dir, time.Second
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s\n%s", err, commands, out)
		}
		return string(out)
	}
	if out := remote(with("systemctl restart") + "[ $host = host3 ] && echo restarted\n"); strings.Count(out, "ready\n") != 3 {
		t.Errorf("rolling restart: %s", out)
	}

	remote(with("both.pem") + `until ssh host1 parley admin status | grep -c ' yes$' | grep 3; do sleep 0.1; done`)

	// An attacker who has stolen host3 starts its node without data, and must be refused, while the
	// replacement machine must get in. Certificate times have a resolution of one second, so the
	// sleep makes the old certificate strictly older than the removal.
	remote("sleep 1\n" + with("parley member remove") + `
ssh host3 bash -c 'kill -9 $(cat /var/lib/pid); rm -rf /var/lib/parley; parley serve --join > /var/lib/log 2>&1 & echo $! > /var/lib/pid'
until grep 'n3 was removed at .* and its certificate is older' host3/lib/log; do sleep 0.1; done
ssh host1 parley admin status | grep -q n3 && exit 1
scp certs/n3.pem certs/n3-key.pem host3:/etc/parley/certs/
until ssh host1 parley admin status | grep 'n3 .*follower'; do sleep 0.1; done
`)
}
