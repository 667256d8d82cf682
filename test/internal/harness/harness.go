// Package harness has the helpers that the tests in test/e2e, test/browser and test/matrix share.
// It builds the parley binary, starts clusters of real processes, and puts load on them.
package harness

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/parley-chat/parley/internal/wait"
)

// Password is the password of the test users that have one.
const Password = "correct horse battery"

// root is the root of the module, relative to the directory of a test package.
const root = "../.."

// Binary is the path of the parley binary under test. Main sets it. Its directory is temporary, and
// tests may build other binaries there.
var Binary string

// Long is the flag -long.
var Long = flag.Bool("long", false, "run the long form of the tests and scenarios that have one")

// Main is the TestMain of each test package: it builds Binary, runs the tests, and exits. If the
// first argument is "serve", the test binary runs as a node instead; see SetNodeBinary.
func Main(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		os.Exit(runNode(os.Args[2:]))
	}
	os.Exit(runTests(m))
}

func runTests(m *testing.M) (status int) {
	wait.Overlap()
	flag.Parse()
	os.Setenv("PARLEY_CONFIG", os.DevNull) // for the commands that tests run: this machine may have a real node
	dir, err := os.MkdirTemp("", "parley-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	Binary = filepath.Join(dir, "parley")
	if err := buildBinary(Binary); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// If all tests run, dozens of nodes share the processors, and their idle threads would cost a
	// fifth of the time. The nodes inherit this variable.
	if flag.Lookup("test.run").Value.String() == "" {
		os.Setenv("GOMAXPROCS", "1")
	}
	return m.Run()
}

// buildBinary writes an up-to-date parley binary to path.
//
// The test packages share one build in bin/test, under a file lock, so that only the first of them
// pays for linking. That build is never stale: go build compares its build ID with the current
// sources and flags, including an -overlay in GOFLAGS, and links again if they differ. Each package
// runs a private copy, which a later build cannot replace.
func buildBinary(path string) error {
	dir := filepath.Join(root, "bin", "test")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	lock, err := os.Create(filepath.Join(dir, "lock"))
	if err != nil {
		return err
	}
	defer lock.Close() // releases the lock
	if err := lockFile(lock); err != nil {
		return fmt.Errorf("lock %s: %w", lock.Name(), err)
	}

	// Even if GOFLAGS asks for instrumentation, it would make the nodes too slow for tests that
	// measure time.
	build := exec.Command("go", "build", "-race=false", "-cover=false", "-ldflags=-w", "-o", "bin/test/parley", "./cmd/parley")
	build.Dir = root // the tests may be in another module
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("go build: %w\n%s", err, out)
	}
	binary, err := os.ReadFile(filepath.Join(dir, "parley"))
	if err != nil {
		return err
	}
	return os.WriteFile(path, binary, 0o755)
}
