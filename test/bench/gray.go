package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/parley-chat/parley/test/lab/netns"
)

// graySettings are the values of the flags of `bench gray`.
type graySettings struct {
	labSettings
	rowIDs         string
	runs, parallel int
}

func parseGrayFlags(args []string, stderr io.Writer) (graySettings, error) {
	var rowIDs []string
	for _, row := range grayRows() {
		rowIDs = append(rowIDs, row.id)
	}
	var s graySettings
	f := flag.NewFlagSet("bench gray", flag.ContinueOnError)
	f.SetOutput(stderr)
	s.defineFlags(f)
	f.StringVar(&s.rowIDs, "rows", "", "measure only these `rows`: "+strings.Join(rowIDs, ","))
	f.IntVar(&s.runs, "runs", 1, "`number` of runs for each cell; the table has their median")
	f.IntVar(&s.parallel, "parallel", 4, "`number` of clusters that run at a time")
	if err := f.Parse(args); err != nil {
		return s, err
	}
	if f.NArg() > 0 || min(s.runs, s.parallel) < 1 {
		return s, fmt.Errorf("wrong usage, or a number that is not positive: %s", strings.Join(args, " "))
	}
	return s, nil
}

// grayRun is one run of `bench gray`.
type grayRun struct {
	graySettings
	*lab
	table *grayTable
}

// runGray compares the systems while one node is sick, and prints the tables. README.md describes the
// method. A missed goal is no error, but a cell that could not be measured is one.
func runGray(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	r := new(grayRun)
	if r.graySettings, err = parseGrayFlags(args, stderr); err != nil {
		return err
	}
	rows, err := choose(grayRows(), r.rowIDs, func(row grayRow) string { return row.id })
	if err != nil {
		return err
	}
	if err := checkNet(); err != nil {
		return err
	}
	if r.lab, err = openLab(ctx, r.labSettings, stderr); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.lab.close()) }()
	r.table = newGrayTable(rows, r.systems, r.runs)
	cpu := startCPUMeter()
	err = r.measureAll(ctx, rows)
	fmt.Fprintf(stdout, "\n%v\n%v", r.table, cpu)
	return err
}

// checkNet returns an error if this process cannot make a network with faults.
func checkNet() error {
	if os.Geteuid() != 0 {
		return errors.New("the nodes run in network namespaces, which need root: run this with sudo")
	}
	n, err := netns.New("probe")
	if err != nil {
		return fmt.Errorf("faults of the network need Linux, iproute2, nftables and util-linux: %w", err)
	}
	return n.Close()
}

// grayTask is one run of one cell.
type grayTask struct {
	name string
	row  grayRow
	sys  farSystem
}

// listTasks returns the runs of all cells. The systems of a row are next to each other, so that they
// run at about the same time, and other programs disturb them alike.
func (r *grayRun) listTasks(rows []grayRow) (tasks []grayTask) {
	for run := range r.runs {
		for _, row := range rows {
			for _, sys := range r.systems {
				if len(row.judgedIn(sys)) > 0 {
					tasks = append(tasks, grayTask{fmt.Sprintf("%s, %s, run %d", row.id, sys.name, run+1), row, sys})
				}
			}
		}
	}
	return tasks
}

// measureAll runs all tasks, several at a time.
func (r *grayRun) measureAll(ctx context.Context, rows []grayRow) error {
	stop := r.progress.startReminders()
	defer stop()
	tasks := r.listTasks(rows)
	errs := make([]error, len(tasks))
	slots := make(chan struct{}, r.parallel)
	var running sync.WaitGroup
	for i, task := range tasks {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-slots }()
			defer r.progress.begin(fmt.Sprintf("%s (%d of %d)", task.name, i+1, len(tasks)))()
			if err := r.measure(ctx, task); err != nil {
				r.progress.printf("%s: FAILED: %v", task.name, err)
				errs[i] = fmt.Errorf("%s: %w", task.name, err)
			}
		})
	}
	running.Wait()
	return cmp.Or(context.Cause(ctx), errors.Join(errs...))
}

// measure runs a task in a new cluster, and adds its figures to the table.
func (r *grayRun) measure(ctx context.Context, task grayTask) (err error) {
	logf := func(format string, args ...any) {
		r.progress.printf("%s: %s", task.name, fmt.Sprintf(format, args...))
	}
	c, err := newGrayCluster(task.sys, task.row, r.workDir, logf)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close(r.logs, task.name)) }()
	if err := c.start(ctx); err != nil {
		return err
	}
	measured, err := c.measure(ctx)
	if err != nil {
		return err
	}
	r.table.add(task.row, task.sys, measured)
	logf("%v", measured)
	return nil
}
