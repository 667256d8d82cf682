package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// labSettings are the values of the flags that all benchmarks in network namespaces have.
type labSettings struct {
	dir, parley, logs string
	systemIDs         string
}

func (s *labSettings) defineFlags(f *flag.FlagSet) {
	f.StringVar(&s.systemIDs, "systems", "", "measure only these `systems`: parley,etcd,nats")
	f.StringVar(&s.parley, "parley", "", "parley `binaries` to measure, with commas (default: build this source)")
	f.StringVar(&s.dir, "dir", "/dev/shm", "`directory` for the servers' data")
	f.StringVar(&s.logs, "logs", "", "`directory` that gets the servers' logs (default: they are deleted)")
}

// lab is what a benchmark in network namespaces needs before it can start clusters.
type lab struct {
	systems         []farSystem
	workDir         string // holds a directory for each cluster
	progress        *progress
	restorePriority func()
}

// openLab chooses the systems, builds Parley unless binaries are given, and raises the priority of
// this process. The caller must call close.
func openLab(ctx context.Context, s labSettings, stderr io.Writer) (l *lab, err error) {
	l = &lab{progress: &progress{out: stderr, began: time.Now()}}
	if l.workDir, err = os.MkdirTemp(s.dir, "parley-lab-"); err != nil {
		return nil, fmt.Errorf("%w; choose another directory with -dir", err)
	}
	if s.parley == "" {
		l.progress.printf("building parley")
		s.parley, err = buildParley(ctx, l.workDir)
	}
	if err == nil {
		all := farSystems(strings.Split(s.parley, ","))
		l.systems, err = choose(all, s.systemIDs, func(s farSystem) string { return s.id })
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(l.workDir))
	}
	if err := raisePriority(); err != nil {
		l.progress.printf("other programs can disturb the measurement: raising the priority: %v", err)
	}
	l.restorePriority = raiseSessionPriority()
	return l, nil
}

func (l *lab) close() error {
	l.restorePriority()
	return os.RemoveAll(l.workDir)
}

const niceness = -15

// raisePriority lets this process, which measures and may carry the packets, and the servers that
// it starts run before other programs. Linux has a priority for each thread, which new threads and
// children inherit.
func raisePriority() error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if err := syscall.Setpriority(syscall.PRIO_PROCESS, id, niceness); err != nil && !errors.Is(err, syscall.ESRCH) {
			return err
		}
	}
	return nil
}

// raiseSessionPriority does the same for this terminal's session, until restore is called. With
// autogroups (see sched(7)), a thread's priority counts only against those of its own session.
func raiseSessionPriority() (restore func()) {
	const file = "/proc/self/autogroup"
	group, _ := os.ReadFile(file)
	_, before, ok := strings.Cut(string(group), " nice ")
	if !ok || os.WriteFile(file, []byte(strconv.Itoa(niceness)), 0) != nil {
		return func() {} // no autogroups, or no right to it, which raisePriority has reported
	}
	return func() { _ = os.WriteFile(file, []byte(before), 0) }
}

// progress tells what a long run is doing. It is safe for concurrent use.
type progress struct {
	out   io.Writer
	began time.Time

	mu      sync.Mutex
	running []string
}

func (p *progress) printf(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	seconds := int(time.Since(p.began).Seconds())
	fmt.Fprintf(p.out, "%2d:%02d %s\n", seconds/60, seconds%60, fmt.Sprintf(format, args...))
}

// begin announces a task, and lists it as running until end is called.
func (p *progress) begin(task string) (end func()) {
	p.printf("%s: starting", task)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = append(p.running, task)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running = slices.DeleteFunc(p.running, func(t string) bool { return t == task })
	}
}

// startReminders prints the running tasks once a minute, until stop is called.
func (p *progress) startReminders() (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(time.Minute):
			}
			p.mu.Lock()
			running := strings.Join(p.running, "; ")
			p.mu.Unlock()
			p.printf("running: %s", running)
		}
	}()
	return func() { close(stopped) }
}
