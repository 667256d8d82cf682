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
// <!-- not tested: why --> marks the next block. A comment <!-- test setup: commands --> is a
// shell block that readers do not see, for what they have already, such as a cluster.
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
		comment := strings.TrimSuffix(strings.TrimSpace(line), " -->")
		why, marks := strings.CutPrefix(comment, "<!-- not tested: ")
		commands, setsUp := strings.CutPrefix(comment, "<!-- test setup: ")
		switch {
		case fence && b == nil:
			b, indent = &docBlock{line: i + 1, lang: lang, skip: skip}, before
			skip = ""
		case fence:
			blocks = append(blocks, *b)
			b = nil
		case b != nil:
			b.text += strings.TrimPrefix(line, indent) + "\n"
		case marks:
			skip = why
		case setsUp:
			blocks = append(blocks, docBlock{line: i + 1, lang: "sh", text: commands + "\n"})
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

// untestedPages are the pages whose shell blocks TestShellBlocks does not run, with the reasons.
var untestedPages = map[string]string{
	"performance.md": "its commands are benchmarks, which need the source and take minutes",
	"reliability.md": "its commands run the long tests, which need the source",
}

// TestShellBlocks runs what the README and the pages in docs tell readers to type. Each page
// runs from top to bottom, in an empty directory and a network of its own.
func TestShellBlocks(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	for _, tool := range []string{"ip", "curl"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err) // ip brings up the loopback interface of the network, and the pages use curl
		}
	}
	const root = "../../../../"
	pages, err := filepath.Glob(root + "docs/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatal("found no pages: ", err)
	}
	for _, page := range append(pages, root+"README.md") {
		script := shellScript(docBlocks(t, page))
		if script == "" || untestedPages[filepath.Base(page)] != "" {
			continue
		}
		t.Run(strings.TrimPrefix(page, root), func(t *testing.T) {
			t.Parallel()
			runAsReader(t, script)
		})
	}
}

// shellScript joins the shell blocks that can be tested. Before each, it sets $line to the
// block's line in the page.
func shellScript(blocks []docBlock) string {
	var script strings.Builder
	for _, b := range blocks {
		if b.skip != "" {
			continue
		}
		switch b.lang {
		case "sh", "bash":
			fmt.Fprintf(&script, "line=%d\n%s", b.line, b.text)
		case "console": // the first line is a command, the others are its input
			command, input, _ := strings.Cut(strings.TrimPrefix(b.text, "$ "), "\n")
			fmt.Fprintf(&script, "line=%d\n%s <<'END'\n%sEND\n", b.line, command, input)
		}
	}
	return script.String()
}

// runAsReader runs the script of a page, and fails at the first command that does.
func runAsReader(t *testing.T, script string) {
	program, err := exec.LookPath("parley")
	if err != nil {
		t.Fatal(err)
	}
	const prologue = `set -eE
ip link set lo up
trap 'echo "FAILED in the block at line $line"' ERR
trap '[ ! -f dev.pid ] || kill $(cat dev.pid) && wait' EXIT
`
	files := map[string]string{
		// Readers run 'parley dev' in a second terminal; this shim runs it in the background.
		"parley": fmt.Sprintf(`#!/bin/bash
[ "$1" = dev ] || exec %[1]s "$@"
%[1]s "$@" -- %[2]s > dev.log 2>&1 &
echo $! > dev.pid
until grep ^ready dev.log; do kill -0 $! && sleep 0.05 || exit; done
`, program, slowMachineFlags),
		// The program is built already, and there is no source here.
		"go":      "#!/bin/bash\n[ $1 != run ] || exec parley \"${@:3}\"\n",
		".curlrc": "fail-with-body",
	}
	dir := t.TempDir()
	// A process that another test forks while a shim is open for writing would inherit it, and
	// running the shim would then fail with "text file busy".
	syscall.ForkLock.RLock()
	for name, text := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700))
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-c", prologue+script)
	cmd.Dir, cmd.SysProcAttr = dir, onlyLoopback()
	cmd.Env = []string{longTimeoutEnv, noConfigEnv, "HOME=" + dir, "PATH=" + dir + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if errors.Is(err, syscall.EPERM) {
		t.Skip("this machine cannot make network namespaces")
	}
	if err != nil {
		devLog, _ := os.ReadFile(filepath.Join(dir, "dev.log")) // a page need not start a cluster
		t.Errorf("%v\n%s\nparley dev has printed:\n%s", err, out, devLog)
	}
}
