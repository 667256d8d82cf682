// Mutants does mutation testing with hand-written mutants: it applies one deliberate bug at a
// time, and checks that a test catches it. That proves that the tests can fail.
//
// Each .mutant file describes one bug: what is wrong, which test must fail, and which lines to
// change. The source files stay as they are, because the go command gets the changed files
// by -overlay. See docs/adr/0040.
package main

import (
	"cmp"
	"context"
	"embed"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/test/lab/overlay"
)

//go:embed *.mutant
var files embed.FS

// limit is the timeout of one run of go test, including the compiler.
const limit = 5 * time.Minute

func main() {
	name := flag.String("mutant", "", "run only the mutants with these `names`, separated by commas")
	list := flag.Bool("list", false, "print the mutants and the test that must catch each, run nothing")
	flag.Parse()
	if err := run(*name, *list); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(name string, list bool) error {
	all, err := mutants()
	if err != nil {
		return err
	}
	if name != "" {
		names := strings.Split(name, ",")
		all = slices.DeleteFunc(all, func(m mutant) bool { return !slices.Contains(names, m.name) })
		if len(all) != len(names) {
			return fmt.Errorf("-mutant %s: only %d of these exist", name, len(all))
		}
	}
	if list {
		for _, m := range all {
			fmt.Printf("%s: %s\n\tgo test %s\n", m.name, m.what, strings.Join(m.test, " "))
		}
		return nil
	}
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	survivors, broken := 0, 0
	healthy := make(map[string]bool) // tests that pass without a mutant
	for _, m := range all {
		if test := strings.Join(m.test, " "); !healthy[test] {
			out, err := goTest(root, "", m.test...)
			if err != nil || strings.Contains(out, "no tests to run") {
				return fmt.Errorf("go test %s does not pass without a mutant: %v\n%s", test, err, out)
			}
			healthy[test] = true
		}
		began := time.Now()
		caught, out, err := m.try(root)
		took := time.Since(began).Round(time.Second)
		switch {
		case err != nil:
			broken++
			fmt.Printf("BROKEN   %-28s %4v  %v\n%s\n", m.name, took, err, out)
		case caught:
			fmt.Printf("caught   %-28s %4v  %s\n", m.name, took, m.what)
		default:
			survivors++
			fmt.Printf("SURVIVED %-28s %4v  %s\n%s\n", m.name, took, m.what, out)
		}
	}
	if survivors > 0 || broken > 0 {
		return fmt.Errorf("of %d mutants, %d survived, and %d could not be tried", len(all), survivors, broken)
	}
	fmt.Printf("%d mutants, all caught\n", len(all))
	return nil
}

// mutant is a deliberate bug, together with the test that must catch it.
type mutant struct {
	name  string
	what  string   // description of the bug
	test  []string // arguments of go test
	edits []overlay.Edit
}

// mutants parses the embedded .mutant files, and returns them sorted by name.
func mutants() ([]mutant, error) {
	entries, err := files.ReadDir(".")
	if err != nil {
		return nil, err
	}
	var all []mutant
	for _, e := range entries {
		b, err := files.ReadFile(e.Name())
		if err != nil {
			return nil, err
		}
		m, err := parse(strings.TrimSuffix(e.Name(), ".mutant"), string(b))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", e.Name(), err)
		}
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b mutant) int { return cmp.Compare(a.name, b.name) })
	return all, nil
}

// parse parses a .mutant file. For its format, see [overlay.Parse].
func parse(name, text string) (mutant, error) {
	values, edits, err := overlay.Parse(text)
	m := mutant{name, values["what"], strings.Fields(values["test"]), edits}
	if err == nil && (m.what == "" || len(m.test) == 0 || len(m.edits) == 0) {
		err = fmt.Errorf("what, test or an edit is missing")
	}
	return m, err
}

// try runs the mutant's test against the mutated source, and reports whether the test failed.
func (m mutant) try(root string) (caught bool, out string, err error) {
	dir, err := os.MkdirTemp("", "parley-mutant-")
	if err != nil {
		return false, "", err
	}
	defer os.RemoveAll(dir)
	texts, err := overlay.Apply(root, m.edits)
	if err != nil {
		return false, "", err
	}
	changed, err := overlay.Write(dir, texts)
	if err != nil {
		return false, "", err
	}
	if out, err := goTest(root, changed, "-run", "^$", m.test[0]); err != nil {
		return false, out, fmt.Errorf("it does not compile: %w", err)
	}
	out, err = goTest(root, changed, append([]string{"-count=1"}, m.test...)...)
	return err != nil, out, nil
}

// goTest runs go test and returns the end of its output. The overlay is passed in GOFLAGS, so it
// also applies to binaries that the tests build. Files that failed tests leave are deleted.
func goTest(root, overlay string, args ...string) (out string, err error) {
	dir, err := os.MkdirTemp("", "parley-mutant-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", append([]string{"test", "-timeout", "90s"}, args...)...)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "TMPDIR="+dir)
	if overlay != "" {
		cmd.Env = append(cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
	}
	cmd.WaitDelay = time.Second
	b, err := cmd.CombinedOutput()
	return tail(string(b)), err
}

func tail(s string) string {
	const maxBytes = 4000
	if len(s) > maxBytes {
		s = "…" + s[len(s)-maxBytes:]
	}
	return s
}

// moduleRoot is the directory of go.mod.
func moduleRoot() (string, error) {
	b, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", err
	}
	return filepath.Dir(strings.TrimSpace(string(b))), nil
}
