package sim

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestOneLineForEachEvent: a node logs what happens to the others, each event on one line, and
// nothing else.
func TestOneLineForEachEvent(t *testing.T) {
	readLog(t, func(t *testing.T, c *Cluster, leader, here, other string, start func(...string), expect func(string, ...string)) {
		c.Crash(leader, true)
		time.Sleep(time.Second)
		next := c.leader()
		expect("the leader crashes", leader+" is gone (process exited); "+next+" leads after T")
		start(leader)
		expect("it starts again", leader+" is back")

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := c.node(next).HandOver(ctx, leader); err != nil {
			t.Fatal(err)
		}
		expect("leadership is transferred", next+" no longer leads; "+leader+" leads after T")

		c.Crash(leader, false)
		c.Crash(other, false)
		expect("the majority is lost", leader+" is gone (process exited)", other+" is gone (process exited)",
			"nobody can write here, and only stale reads work, because this node finds no leader")
		start(leader, other)
		time.Sleep(5 * time.Second)
		expect("it returns", leader+" is back", other+" is back", c.leader()+" leads after T")

		for _, name := range []string{leader, other} { // one of them does not lead
			if name == c.leader() {
				continue
			}
			c.Crash(name, true)
			expect("another node crashes", name+" is gone (process exited)")
			if err := c.Wipe(name); err != nil {
				t.Fatal(err)
			}
			start(name)
			expect("it has lost its data", name+" is back", name+" joins again with an empty directory, without a vote until it has all data",
				name+" has all data, and a vote from now on")
			if _, err := c.node(here).Remove(ctx, name); err != nil {
				t.Fatal(err)
			}
			expect("it is removed", name+" has been removed from the cluster")
			break
		}
	})
}

// TestLogNamesTheCause: a leader that crashes is the cause of the election, even if the others notice it
// late. A leader that transfers leadership and then stops is not.
func TestLogNamesTheCause(t *testing.T) {
	readLog(t, func(t *testing.T, c *Cluster, leader, here, other string, start func(...string), expect func(string, ...string)) {
		if err := c.node(leader).HandOver(t.Context(), other); err != nil {
			t.Fatal(err)
		}
		// HandOver returns when the old leader knows its successor, and the third node may hear of it later. If that
		// node loses its connection first, it cannot tell the transfer from a crash. So all messages get time to arrive,
		// in virtual time. That is far less than a node waits before it logs an election.
		time.Sleep(5 * ordinary)
		if l, _ := c.node(here).Leadership(); l.ID != other {
			t.Fatalf("%s follows %q after the transfer to %s", here, l.ID, other)
		}
		c.Crash(leader, true)
		expect("leadership is transferred, and the node stops", leader+" no longer leads; "+other+" leads after T", leader+" is gone (process exited)")
		start(leader)
		expect("it starts again", leader+" is back")

		c.Crash(other, false)
		within(time.Minute, func() bool { return c.leader() != "" })
		expect("the leader crashes, and only its silence shows it", other+" is gone (process exited); "+c.leader()+" leads after T")
	})
}

// readLog runs a test with a cluster. expect compares the new lines in the log of the node here.
func readLog(t *testing.T, test func(t *testing.T, c *Cluster, leader, here, other string, start func(...string), expect func(event string, lines ...string))) {
	t.Helper()
	dir, err := os.MkdirTemp(place(), "parley-report-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		log := &nodeLog{}
		c := NewCluster(19, dir, 3, LAN, slog.New(slog.NewTextHandler(log, nil)))
		start := func(names ...string) {
			for _, name := range names {
				if err := c.Start(name); err != nil {
					t.Fatal(err)
				}
			}
		}
		start(c.names...)
		within(time.Minute, func() bool { return c.leader() != "" })
		leader, others := c.leader(), slices.Clone(c.names)
		others = slices.DeleteFunc(others, func(name string) bool { return name == leader })
		here, other := others[0], others[1] // the log of the first one is read
		// expect compares the new lines. Events at the same moment have no order.
		expect := func(event string, lines ...string) {
			t.Helper()
			time.Sleep(10 * time.Second) // in virtual time: an unexpected line may come late
			slices.Sort(lines)
			if got := log.take(here); !slices.Equal(got, lines) {
				t.Errorf("%s: %q, want %q", event, got, lines)
			}
		}
		expect("start", here+" is in the cluster", leader+" leads")

		test(t, c, leader, here, other, start, expect)
		c.Close()
		c.net.KillAll()
		time.Sleep(drains)
		if p := c.Problems(); len(p) > 0 {
			t.Error(p)
		}
	})
}

// nodeLog is the log of all nodes.
type nodeLog struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *nodeLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

var (
	message  = regexp.MustCompile(`msg=("[^"]*"|\S+)`)
	duration = regexp.MustCompile(`[0-9.]+ m?s`)
)

// take returns the new messages of a node in alphabetical order, with a T for each duration.
func (l *nodeLog) take(node string) (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.b.String()) {
		if m := message.FindStringSubmatch(line); m != nil && strings.Contains(line, " node="+node+" ") {
			lines = append(lines, duration.ReplaceAllString(strings.Trim(m[1], `"`), "T"))
		}
	}
	l.b.Reset()
	slices.Sort(lines)
	return lines
}
