package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/test/lab/netns"
)

// farSettings are the values of the flags of `bench far`.
type farSettings struct {
	labSettings
	rowIDs           string
	trips, joinTrips roundTrips

	busyFor, sendersFor  time.Duration
	withoutFor, lossyFor time.Duration
	failovers, uploads   int
	joinMB               int
}

func parseFarFlags(args []string, stderr io.Writer) (farSettings, error) {
	const ms = time.Millisecond
	s := farSettings{trips: roundTrips{80 * ms, 150 * ms, 230 * ms}, joinTrips: roundTrips{20 * ms, 80 * ms, 100 * ms}}
	f := flag.NewFlagSet("bench far", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&s.rowIDs, "rows", "", "measure only these `rows`: without,lossy,send,read,senders,failover,join,upload")
	s.defineFlags(f)
	f.Var(&s.trips, "rtt", "round `trips` n1-n2,n1-n3,n2-n3 in ms")
	f.Var(&s.joinTrips, "join-rtt", "round `trips` for the row join")
	f.DurationVar(&s.withoutFor, "without-for", time.Minute, "`time` to measure the row without")
	f.DurationVar(&s.lossyFor, "lossy-for", 10*time.Minute, "`time` to measure the row lossy")
	f.DurationVar(&s.busyFor, "busy-for", 20*time.Second, "`time` to measure the rows send and read")
	f.DurationVar(&s.sendersFor, "senders-for", 5*time.Second, "`time` to measure the row senders")
	f.IntVar(&s.failovers, "failovers", 9, "`number` of failovers")
	f.IntVar(&s.uploads, "uploads", 4, "`number` of uploads")
	f.IntVar(&s.joinMB, "join-mb", 45, "`megabytes` of messages that the new node gets")
	short := f.Bool("short", false, "change the defaults of times and numbers for a quick look; not for publishing")
	if err := f.Parse(args); err != nil {
		return s, err
	}
	if *short {
		s.withoutFor, s.lossyFor, s.busyFor, s.sendersFor = 15*time.Second, 30*time.Second, 5*time.Second, 3*time.Second
		s.failovers, s.uploads, s.joinMB = 3, 1, 10
		_ = f.Parse(args) // again, so that explicit flags win; it has succeeded before
	}
	shortest := min(s.withoutFor, s.lossyFor, s.busyFor, s.sendersFor)
	if f.NArg() > 0 || shortest <= 0 || min(s.failovers, s.uploads, s.joinMB) < 1 {
		return s, fmt.Errorf("wrong usage, or a time or number that is not positive: %s", strings.Join(args, " "))
	}
	return s, nil
}

// farRun is one run of `bench far`.
type farRun struct {
	farSettings
	*lab
	rows  []farRow
	table *farTable
}

// runFar compares the systems over long lines, and prints the table. README.md describes the method.
// A missed target is no error, but a row that could not be measured is one.
func runFar(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	r := new(farRun)
	if r.farSettings, err = parseFarFlags(args, stderr); err != nil {
		return err
	}
	if r.rows, err = choose(farRows(r.farSettings), r.rowIDs, func(r farRow) string { return r.id }); err != nil {
		return err
	}
	if err := checkWAN(); err != nil {
		return err
	}
	if r.lab, err = openLab(ctx, r.labSettings, stderr); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.lab.close()) }()
	r.table = newFarTable(r.rows, r.systems)
	cpu := startCPUMeter()
	err = r.measureAll(ctx)
	fmt.Fprintf(stdout, "\nRound trips: %s. n1 leads. A client is beside each node.\n", r.trips.describe())
	if r.dir == "/dev/shm" {
		fmt.Fprintln(stdout, "The data is in memory (/dev/shm): a real disk adds its sync to each write.")
	} else {
		fmt.Fprintf(stdout, "The data is in %s.\n", r.dir)
	}
	fmt.Fprintf(stdout, "\n%v\n%v", r.table, cpu)
	return err
}

// checkWAN returns an error if this process cannot make long lines.
func checkWAN() error {
	if os.Geteuid() != 0 {
		return errors.New("long lines are made of network namespaces, which need root: run this with sudo")
	}
	w, err := netns.NewWAN("probe")
	if err != nil {
		return fmt.Errorf("long lines need Linux, /dev/net/tun, iproute2 and util-linux: %w", err)
	}
	return w.Close()
}

// measureAll runs the experiments that the chosen rows need. Those that mostly wait run at the same
// time, each in a cluster and a network of its own. Then the others have the machine to themselves.
func (r *farRun) measureAll(ctx context.Context) error {
	stop := r.progress.startReminders()
	defer stop()
	var mu sync.Mutex
	var failed error
	measure := func(sys farSystem, experiments ...experiment) {
		for _, x := range experiments {
			if err := r.measure(ctx, sys, x); err != nil {
				mu.Lock()
				failed = errors.Join(failed, fmt.Errorf("%s, %s: %w", sys.name, x.name, err))
				mu.Unlock()
			}
		}
	}
	var light sync.WaitGroup
	for _, sys := range r.systems {
		light.Go(func() { measure(sys, lossyExperiment) })
		light.Go(func() { measure(sys, withoutExperiment, failoverExperiment) })
		light.Go(func() { measure(sys, uploadExperiment) })
	}
	light.Wait()
	for _, x := range []experiment{busyExperiment, sendersExperiment, joinExperiment} {
		for _, sys := range r.systems {
			measure(sys, x)
		}
	}
	return cmp.Or(context.Cause(ctx), failed)
}

// measure runs an experiment in a new cluster of a system, unless none of its rows is chosen.
func (r *farRun) measure(ctx context.Context, sys farSystem, x experiment) error {
	isChosen := slices.ContainsFunc(r.rows, func(row farRow) bool { return slices.Contains(x.rows, row.id) })
	if !isChosen || ctx.Err() != nil {
		return nil
	}
	task := sys.name + ", " + x.name
	defer r.progress.begin(task)()
	logf := func(format string, args ...any) { r.progress.printf("%s: %s", task, fmt.Sprintf(format, args...)) }
	c, err := startFarCluster(ctx, sys, r.workDir, r.logs, x.lines(r.farSettings), logf)
	if err != nil {
		logf("FAILED: %v", err)
		return err
	}
	readings, err := x.run(ctx, c, r.farSettings)
	for _, m := range readings {
		if late := c.latePackets(); late > 0.01 {
			m.notef("the machine was too busy: %.0f %% of the packets were over %v late", 100*late, netns.LateAfter)
		}
		r.table.add(sys, m)
		logf("%s: %s", m.row, m.text)
	}
	if err != nil {
		logf("FAILED: %v", err)
	}
	return errors.Join(err, c.close(r.logs, task))
}
