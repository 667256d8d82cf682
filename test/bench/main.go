// Bench compares Parley with other systems that replicate messages, on this machine.
// It prints one table. `bench far` compares them over long lines, and `bench gray` while one node is
// sick. See README.md and docs/performance.md.
//
// Bench is a module of its own, so that the other systems do not become dependencies of Parley.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/parley-chat/parley/cmd/parley/bench"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		fmt.Fprintln(os.Stderr, "parley:", serve(os.Args[2:])) // cmd/parley/local looks for this prefix
		os.Exit(1)
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		cancel()
		os.Exit(1)
	}
}

// settings are the values of the flags.
type settings struct {
	dir, parley      string
	peers, loads     string
	smoke, files     bool
	rounds           int
	warmup, duration time.Duration
}

func parseFlags(args []string, stderr io.Writer) (settings, error) {
	var s settings
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.BoolVar(&s.smoke, "smoke", false, "measure less, in half a minute")
	f.BoolVar(&s.files, "files", false, "measure files instead of messages")
	f.StringVar(&s.peers, "peers", "", "compare only these `systems`, for instance parley,nats-always,nats-default,etcd,parley-irc,inspircd")
	f.StringVar(&s.loads, "loads", "", "measure only these `loads`, for instance one,loop64,loop256,conn1,conn16,push,room,irc,web,kill")
	f.IntVar(&s.rounds, "rounds", 3, "`number` of rounds; each system gets new clusters in each")
	f.DurationVar(&s.duration, "duration", 3*time.Second, "`time` to measure each load")
	f.DurationVar(&s.warmup, "warmup", time.Second, "`time` under load before that")
	f.StringVar(&s.dir, "dir", "", "`directory` for the servers' data (default: the system's for temporary files)")
	f.StringVar(&s.parley, "parley", "", "parley `binaries` to measure, for instance old/parley,new/parley (default: build this source)")
	if err := f.Parse(args); err != nil {
		return s, err
	}
	if f.NArg() > 0 || s.rounds < 1 || s.duration <= 0 || s.warmup < 0 {
		return s, fmt.Errorf("wrong usage: %s", strings.Join(args, " "))
	}
	if s.smoke {
		s.rounds, s.warmup, s.duration = 1, 500*time.Millisecond, 1500*time.Millisecond
		s.peers = cmp.Or(s.peers, "parley,nats-always")
		s.loads = cmp.Or(s.loads, "one,loop64,conn16")
	}
	return s, nil
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	if len(args) > 0 && args[0] == "far" {
		return runFar(ctx, args[1:], stdout, stderr)
	}
	if len(args) > 0 && args[0] == "gray" {
		return runGray(ctx, args[1:], stdout, stderr)
	}
	s, err := parseFlags(args, stderr)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(s.dir, "parley-bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if s.parley == "" {
		if s.parley, err = buildParley(ctx, dir); err != nil {
			return err
		}
	}
	if s.files {
		return compareFiles(ctx, s, dir, stdout)
	}
	all := append(parleySystems(strings.Split(s.parley, ",")), otherSystems()...)
	systems, err := choose(all, s.peers, func(s system) string { return s.id })
	if err != nil {
		return err
	}
	loads, err := choose(allLoads(), s.loads, func(l load) string { return l.id })
	if err != nil {
		return err
	}
	return compare(ctx, s, dir, systems, loads, stdout, stderr)
}

// buildParley builds this source into a directory, and returns the path of the binary.
func buildParley(ctx context.Context, dir string) (string, error) {
	binary := filepath.Join(dir, "parley")
	build := exec.CommandContext(ctx, "go", "build", "-o", binary, "./cmd/parley")
	build.Dir = "../.."
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build ./cmd/parley: %w: %s", err, out)
	}
	return binary, nil
}

// choose returns the items with these ids, or all items if ids is empty.
func choose[T any](items []T, ids string, id func(T) string) ([]T, error) {
	if ids == "" {
		return items, nil
	}
	var chosen []T
	wanted := strings.Split(ids, ",")
	found := make(map[string]bool)
	for _, item := range items {
		if slices.Contains(wanted, id(item)) {
			chosen = append(chosen, item)
			found[id(item)] = true
		}
	}
	for _, w := range wanted {
		if !found[w] {
			return nil, fmt.Errorf("there is no %q, see -help", w)
		}
	}
	return chosen, nil
}

// compare measures all systems in turn, in several rounds, and prints the table.
func compare(ctx context.Context, s settings, dir string, systems []system, loads []load, stdout, stderr io.Writer) error {
	t := newTable(systems, loads)
	cpu := startCPUMeter()
	var failed error
	for round := range s.rounds {
		// Rotate the order in each round, so that no system always runs first or last.
		for i := range systems {
			sys := systems[(i+round)%len(systems)]
			report := func(l load, r result) {
				t.add(sys, l, r)
				fmt.Fprintf(stderr, "round %d of %d: %s, %s: %v\n", round+1, s.rounds, sys.name, l.name, r)
			}
			if err := measure(ctx, s, dir, sys, loads, report); err != nil {
				err = fmt.Errorf("%s: %w", sys.name, err)
				if ctx.Err() != nil {
					return err
				}
				fmt.Fprintln(stderr, err)
				failed = errors.Join(failed, err)
			}
		}
	}
	fmt.Fprintf(stdout, "\n%v\n%v", t, cpu)
	return failed
}

// measure puts a system under the loads that it supports. Rooms get a cluster of their own, because the other
// loads leave a million messages in NATS, and then a thousand readers do not start within a minute.
func measure(ctx context.Context, s settings, dir string, sys system, loads []load, report func(load, result)) error {
	var mail, rooms []load
	for _, l := range loads {
		if !sys.supports(l) {
			continue
		}
		if l.mode == bench.Room {
			rooms = append(rooms, l)
		} else {
			mail = append(mail, l)
		}
	}
	if err := measureCluster(ctx, s, dir, sys, mail, report); err != nil {
		return err
	}
	return measureCluster(ctx, s, dir, sys, rooms, report)
}

// measureCluster puts one new cluster of a system under the loads, one after the other.
func measureCluster(ctx context.Context, s settings, dir string, sys system, loads []load, report func(load, result)) (err error) {
	if len(loads) == 0 {
		return nil
	}
	c, err := sys.start(ctx, filepath.Join(dir, "cluster"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	for _, l := range loads {
		r, err := l.run(ctx, c, s)
		if err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		report(l, r)
	}
	return nil
}
