// Package aged is the benchmark behind 'make bench-aged'. It measures what grows with the age and the size
// of a cluster, with the current binary and with an older one, and prints the table in docs/performance.md.
// It needs Linux and an otherwise idle machine.
package aged

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// baseline is the commit to which the targets refer. It had no search index.
const baseline = "eaa6e226"

var (
	rowsFlag  = flag.String("rows", "", "the experiments to run, separated by commas, or 'all'")
	otherFlag = flag.String("other", "", "the binary to compare with; by default, commit "+baseline+" is built")
)

// experiment measures some rows of the table, and passes them to report.
type experiment struct {
	name    string
	measure func(*testing.T)
}

var experiments = []experiment{
	{"history", measureFullHistory},
	{"search", measureSearch},
	{"idle", measureIdleMemory},
	{"tabs", measureTabs},
}

// row is a row of the table. A row without a target is only for information.
type row struct {
	what                  string
	old, current, ripgrep string
	target                string
	met                   bool // whether the current binary meets the target
}

var (
	oldBinary string // the path of the binary to compare with
	table     []row
)

func report(r row) { table = append(table, r) }

func TestMain(m *testing.M) { harness.Main(m) }

// TestAged runs the selected experiments and prints their table. It fails if a target is missed.
func TestAged(t *testing.T) {
	if *rowsFlag == "" {
		// A benchmark has no place among the default tests.
		t.Skip("needs minutes on a quiet machine: make bench-aged")
	}
	selected := selectExperiments(t, *rowsFlag)
	oldBinary = *otherFlag
	if oldBinary == "" {
		t.Logf("building commit %s", baseline)
		var err error
		if oldBinary, err = harness.BuildCommit(baseline); err != nil {
			t.Fatalf("%v\nFetch the whole history with 'git fetch --unshallow', or name a binary with OTHER=path.", err)
		}
	}
	for i, e := range selected {
		t.Logf("experiment %d of %d: %s", i+1, len(selected), e.name)
		t.Run(e.name, e.measure)
	}
	printTable()
	for _, r := range table {
		if r.target != "" && !r.met {
			t.Errorf("%s: %s misses the target of %s", r.what, r.current, r.target)
		}
	}
}

func selectExperiments(t *testing.T, list string) (selected []experiment) {
	if list == "all" {
		return experiments
	}
	var names []string
	for _, e := range experiments {
		names = append(names, e.name)
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			t.Fatalf("no experiment is named %q: choose from %s", name, strings.Join(names, ","))
		}
		selected = append(selected, experiments[i])
	}
	return selected
}

func printTable() {
	fmt.Printf("\n| | %s | now | ripgrep | target |\n", cmp.Or(*otherFlag, "commit "+baseline))
	fmt.Println("|---|--:|--:|--:|--:|")
	for _, r := range table {
		fmt.Printf("| %s | %s | %s | %s | %s |\n", r.what, r.old, r.current, r.ripgrep, r.target)
	}
	fmt.Println()
}

// withBoth measures with the old binary, and then with the current one. Each has a subtest, so that its
// cluster is gone before the next one starts.
func withBoth[T any](t *testing.T, measure func(t *testing.T, binary string) T) (old, current T) {
	t.Run("old", func(t *testing.T) { old = measure(t, oldBinary) })
	t.Run("current", func(t *testing.T) { current = measure(t, harness.Binary) })
	if t.Failed() {
		t.FailNow()
	}
	return old, current
}

// startCluster starts three nodes of a binary with further flags, and waits until they are ready.
func startCluster(t *testing.T, binary string, flags ...string) *local.Cluster {
	cfg := local.Config{Args: flags}
	harness.SetNodeBinary(&cfg, binary)
	return harness.StartClusterWith(t, cfg)
}

// percentile returns the value below which p percent of the values lie. p must be less than 100.
func percentile[T cmp.Ordered](values []T, p int) T {
	return slices.Sorted(slices.Values(values))[len(values)*p/100]
}

func median[T cmp.Ordered](values []T) T { return percentile(values, 50) }
