package main

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

// table shows the results: a row for each load and system.
type table struct {
	systems []system
	loads   []load
	results map[[2]string][]result // by the names of load and system, one for each round
}

func newTable(systems []system, loads []load) *table {
	return &table{systems, loads, make(map[[2]string][]result)}
}

func (t *table) add(s system, l load, r result) {
	key := [2]string{l.name, s.name}
	t.results[key] = append(t.results[key], r)
}

// String returns the medians of all rounds, with the lowest and the highest result.
func (t *table) String() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, "load\tsystem\tmessages/s\tp50 ms\tp99 ms")
	for _, l := range t.loads {
		for _, s := range t.systems {
			var rates, p50s, p99s []float64
			for _, r := range t.results[[2]string{l.name, s.name}] {
				rates, p50s, p99s = append(rates, r.rate), append(p50s, r.p50), append(p99s, r.p99)
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", l.name, s.name, median(rates), median(p50s), median(p99s))
		}
	}
	_ = w.Flush()
	return b.String()
}

func median(values []float64) string {
	if len(values) == 0 {
		return "–"
	}
	middle := sortedMedian(values)
	if len(values) == 1 || math.IsNaN(middle) {
		return number(middle)
	}
	return fmt.Sprintf("%s (%s–%s)", number(middle), number(values[0]), number(values[len(values)-1]))
}

// sortedMedian sorts values, which must not be empty, and returns their median.
func sortedMedian(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// number returns v with three digits or more; "–" if it was not measured.
func number(v float64) string {
	switch {
	case math.IsNaN(v):
		return "–"
	case v >= 100:
		return strconv.FormatFloat(v, 'f', 0, 64)
	}
	return fmt.Sprintf("%.3g", v)
}

// cpuMeter measures how much CPU time other processes use. On a busy machine, the results mean little.
type cpuMeter struct {
	all      time.Duration // used by all processes
	own      time.Duration // used by this process and its children
	possible time.Duration // available on all CPUs, including idle time
}

// startCPUMeter reads the current counters. It returns the zero value without Linux's /proc/stat.
func startCPUMeter() cpuMeter {
	stat, _ := os.ReadFile("/proc/stat")
	var n [8]time.Duration // user nice system idle iowait irq softirq steal, of all CPUs
	_, err := fmt.Sscanf(string(stat), "cpu %d %d %d %d %d %d %d %d", &n[0], &n[1], &n[2], &n[3], &n[4], &n[5], &n[6], &n[7])
	if err != nil {
		return cpuMeter{}
	}
	const tick = time.Second / 100
	m := cpuMeter{all: (n[0] + n[1] + n[2] + n[7]) * tick}
	for _, v := range n {
		m.possible += v * tick
	}
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} { // children count once they have exited
		var used syscall.Rusage
		_ = syscall.Getrusage(who, &used)
		m.own += time.Duration(used.Utime.Nano() + used.Stime.Nano())
	}
	return m
}

// String reports the part of the CPU time that other processes have used since startCPUMeter.
func (m cpuMeter) String() string {
	now := startCPUMeter()
	if m.possible == 0 || now.possible == m.possible {
		return ""
	}
	others := (now.all - m.all) - (now.own - m.own)
	share := 100 * max(0, float64(others)/float64(now.possible-m.possible))
	text := fmt.Sprintf("Other programs used %.0f %% of the CPU time.", share)
	if share > 10 {
		text += " Do not rely on these figures."
	}
	return text + "\n"
}
