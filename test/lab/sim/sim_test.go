package sim

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var (
	seeds = flag.Int("seeds", 0, "number of simulations (0 = a few with fixed seeds)")
	seed  = flag.Uint64("seed", 0, "seed of the first simulation; the others count up (0 = random)")
	only  = flag.String("only", "", "numbers of the faults that happen, with commas (default: all)")
	where = flag.String("where", "", "directory for the nodes' data (default: in memory if possible)")
	stop  = flag.Bool("first", false, "begin no other simulation after one has failed")
	keep  = flag.String("keep", "", "directory for what failed (default: the system's for temporary files)")
	tries = flag.Int("shrink", 20, "reruns to find fewer faults that still make a simulation fail")
	lasts = flag.Duration("for", 0, "begin no other simulation after this time (0 = no limit)")

	topology = flag.String("topology", "", "lan, far, continent, world, one-far or uneven (default: the seed decides)")
)

// regressions are seeds that once found a bug on a LAN: a leader that was never forgotten, a
// checkpoint on a failing disk, and a leader whose messages to all others were lost.
var regressions = []uint64{298105081787, 275561955533, 762454297553}

// isSample reports whether no seeds were asked for, as in a plain go test. Then the seeds are fixed, so that a failure
// points to the change under test: the regressions, and two with long lines. make sim searches with random seeds.
func isSample() bool { return *seeds == 0 && *seed == 0 }

func TestSim(t *testing.T) {
	search(t, regressions, func(seed uint64, dir string) (*Simulation, error) {
		name := *topology
		if slices.Contains(regressions, seed) {
			name = cmp.Or(name, LAN.Name)
		} else if isSample() {
			name = cmp.Or(name, "far")
		}
		return New(seed, dir, name)
	})
}

func TestChurn(t *testing.T) {
	search(t, nil, func(seed uint64, dir string) (*Simulation, error) {
		if isSample() {
			return NewChurn(seed, dir, cmp.Or(*topology, LAN.Name))
		}
		return NewChurn(seed, dir, *topology)
	})
}

// chooseSeeds returns the first seed and the number of seeds that the flags ask for.
func chooseSeeds() (first uint64, n int) {
	if isSample() {
		return 1, 2
	}
	return cmp.Or(*seed, 1+rand.Uint64N(1<<40)), max(*seeds, 1)
}

// maker makes the simulation of a seed.
type maker func(seed uint64, dir string) (*Simulation, error)

// search runs the simulations that the flags ask for. Without flags, it runs the seeds 1 and 2, and the fixed ones.
func search(t *testing.T, fixed []uint64, newSim maker) {
	first, n := chooseSeeds()
	var list []uint64
	if isSample() {
		list = fixed
	}
	for i := range uint64(n) {
		list = append(list, first+i)
	}
	say := t.Logf
	if *seeds > 0 {
		say = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	say("seeds %d to %d", first, first+uint64(n)-1)
	if _, err := interceptFlushes(); err != nil {
		say("no power is lost and no disk fails: %v", err)
	}
	if os.Getenv("GOGC") == "" {
		defer debug.SetGCPercent(debug.SetGCPercent(400)) // simulations are short; this saves a sixth of the CPU time
	}
	var mu sync.Mutex
	var all Outcome
	began := time.Now()
	t.Run("simulations", func(t *testing.T) {
		for _, s := range list {
			t.Run(fmt.Sprint("seed=", s), func(t *testing.T) {
				t.Parallel()
				mu.Lock()
				enough := *stop && len(all.Violations) > 0
				mu.Unlock()
				if enough {
					t.Skip("another one has failed")
				}
				if *lasts > 0 && time.Since(began) > *lasts {
					t.Skip("the time is over")
				}
				o := simulate(t, newSim, s)
				mu.Lock()
				defer mu.Unlock()
				all.Add(o)
				if all.Runs%100 == 0 {
					say("%d simulations, %d violations", all.Runs, len(all.Violations))
				}
			})
		}
	})
	say("%v", all)
}

// simulate runs one simulation. If it fails, simulate repeats it with fewer faults.
func simulate(t *testing.T, newSim maker, s uint64) Outcome {
	e, o := run(t, newSim, s, numbers(t, *only))
	defer os.RemoveAll(e.Dir)
	if len(o.Violations) == 0 {
		return o
	}
	report(t, e, o)
	all := e.Faults()
	var list []int
	for _, f := range all {
		list = append(list, f.Number)
	}
	var small *Simulation
	var smaller Outcome
	Shrink(list, *tries, func(only []int) bool {
		e, o := run(t, newSim, s, only)
		if len(o.Violations) == 0 {
			os.RemoveAll(e.Dir)
			return false
		}
		if small != nil {
			os.RemoveAll(small.Dir)
		}
		small, smaller = e, o
		return true
	})
	if small != nil {
		defer os.RemoveAll(small.Dir)
		t.Logf("it fails with %d of its %d faults, too:", len(small.Faults()), len(all))
		report(t, small, smaller)
	}
	return o
}

// run runs one simulation and leaves its directory.
func run(t *testing.T, newSim maker, s uint64, only []int) (*Simulation, Outcome) {
	dir, err := os.MkdirTemp(place(), "parley-sim-")
	if err != nil {
		t.Fatal(err)
	}
	e, err := newSim(s, dir)
	if err != nil {
		os.Remove(dir)
		t.Fatal(err)
	}
	e.Only = only
	synctest.Test(t, func(*testing.T) { e.Run() })
	return e, e.Judge()
}

// report keeps everything about a failed simulation in one directory, and says how to
// repeat it.
func report(t *testing.T, e *Simulation, o Outcome) {
	kept, err := os.MkdirTemp(*keep, fmt.Sprintf("parley-sim-seed-%d-", e.Seed))
	if err != nil {
		t.Errorf("seed %d:\n%s\nnothing is kept: %v", e.Seed, strings.Join(o.Violations, "\n"), err)
		return
	}
	test, _, _ := strings.Cut(t.Name(), "/")
	command := fmt.Sprintf("go test ./test/lab/sim -run '^%s$' -count=1 -v -seed %d -topology %s",
		test, e.Seed, e.topology.Name)
	if e.Only != nil {
		command += " -only " + listed(e.Only)
	}
	if err := e.Keep(o, kept, command); err != nil {
		t.Error(err)
	}
	if err := os.CopyFS(filepath.Join(kept, "data"), os.DirFS(e.Dir)); err != nil {
		t.Error(err)
	}
	shown := o.Violations
	if len(shown) > 5 {
		shown = append(shown[:5:5], fmt.Sprintf("and %d more", len(o.Violations)-5))
	}
	t.Errorf("seed %d:\n%s\neverything is in %s\nrepeat it with: %s", e.Seed, strings.Join(shown, "\n"), kept, command)
}

// place returns the directory for the nodes' data.
func place() string {
	if *where != "" {
		return *where
	}
	const memory = "/dev/shm"
	if f, err := os.CreateTemp(memory, "parley-sim-"); err == nil {
		f.Close()
		os.Remove(f.Name())
		return memory
	}
	return ""
}

// listed formats fault numbers for the flag -only. An empty list is 0, which matches no fault.
func listed(ns []int) string {
	if len(ns) == 0 {
		return "0"
	}
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(ns), " ", ","), "[]")
}

func numbers(t *testing.T, list string) (ns []int) {
	if list == "" {
		return nil
	}
	for f := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(f)
		if err != nil {
			t.Fatal(err)
		}
		ns = append(ns, n)
	}
	return ns
}
