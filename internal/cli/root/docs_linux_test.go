package root

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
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
