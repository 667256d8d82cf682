package main

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

// makeAttempts returns punctual attempts that succeed within 10 ms.
func makeAttempts() []attempt {
	attempts := make([]attempt, attemptsPerProbe)
	for i := range attempts {
		began := time.Duration(i) * attemptEvery
		attempts[i] = attempt{began: began, ended: began + 10*ms}
	}
	return attempts
}

func TestFailedAndSlowAttemptsAreBad(t *testing.T) {
	attempts := makeAttempts()
	attempts[1].failed = true
	attempts[2].ended = attempts[2].began + 501*ms
	attempts[3].ended = attempts[3].began + 500*ms
	if got := sumBadTime(attempts); got != 2*attemptEvery {
		t.Errorf("%v, want the time of two attempts", got)
	}
}

func TestOnlyAnAcknowledgementWithinTheWindowEndsAPause(t *testing.T) {
	for name, c := range map[string]struct {
		attempts []attempt
		want     time.Duration
	}{
		"a quick failure":  {[]attempt{{ended: 12 * time.Second, failed: true}}, grayWindow},
		"after the window": {[]attempt{{ended: 4 * time.Second}, {ended: 28 * time.Second}}, 20 * time.Second},
		"out of order":     {[]attempt{{ended: 20 * time.Second}, {ended: 5 * time.Second}}, 15 * time.Second},
	} {
		if got := findLongestPause(c.attempts); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestStalledMachineSpoilsARun(t *testing.T) {
	attempts := makeAttempts()
	if err := checkPunctuality(attempts); err != nil {
		t.Error(err)
	}
	for i := range 8 {
		attempts[i].began = 2 * time.Second
	}
	if checkPunctuality(attempts) == nil {
		t.Error("a stall of 2 s was accepted")
	}
}

func TestRatioSumsTheWorstSharedFigureOfEachRow(t *testing.T) {
	systems := farSystems([]string{"parley"})
	parley, etcd := systems[0], systems[1]
	rows := []grayRow{
		{id: "won", judged: []figure{writeHealthy, readerDelay, alertDelay}},
		{id: "lost", judged: []figure{longestPause}},
		{id: "only Parley", judged: []figure{alertDelay}},
	}
	table := newGrayTable(rows, systems[:2], 3)
	// The worst figures are 5, 20 and 1. The median of each figure alone would be 1.
	for _, measured := range []figures{{writeHealthy: 5}, {readerDelay: 20}, {writeHealthy: 1, readerDelay: 1}} {
		measured[alertDelay], measured[writeSick] = 24, 24 // etcd lacks the one, and the other is not judged
		table.add(rows[0], parley, measured)
		table.add(rows[0], etcd, figures{writeHealthy: 2, readerDelay: 18})
		table.add(rows[1], parley, figures{longestPause: 3})
		table.add(rows[2], parley, figures{alertDelay: 7})
	}
	table.add(rows[1], etcd, figures{longestPause: 2})
	table.add(rows[1], etcd, figures{longestPause: 2})
	if got := table.compare(parley, etcd).verdict(); got != "unknown without lost" {
		t.Errorf("with a missing run: %q", got)
	}
	table.add(rows[1], etcd, figures{longestPause: 2})
	lines := strings.Split(table.String(), "\n")
	for _, want := range []string{
		"| `only Parley` | 7.0 | no equivalent |",
		"| Parley ÷ etcd | lost | 2 | 8.0 ÷ 20.0 | 0.40 | ≤ 0.4 | yes |",
	} {
		if !slices.Contains(lines, want) {
			t.Errorf("no line %q in:\n%v", want, table)
		}
	}
	if got := (comparison{ours: 8.25, theirs: 20, rows: 2}).verdict(); got != "**no**" {
		t.Errorf("just above the goal: %q", got)
	}
}

func TestGrayFlagsMustBePositive(t *testing.T) {
	for args, ok := range map[string]bool{"-runs 3 -parallel 1": true, "-runs 0": false, "-parallel 0": false, "now": false} {
		if _, err := parseGrayFlags(strings.Fields(args), io.Discard); (err == nil) != ok {
			t.Errorf("%s: %v", args, err)
		}
	}
}
