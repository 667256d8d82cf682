package matrix

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// restoreScenarios returns the scenarios in which a cluster is recovered from an old copy of its data.
func restoreScenarios() []scenario {
	return []scenario{{
		name: "restore",
		fault: "a node's data is copied, more is sent, and the cluster is recovered from the copy; then a node " +
			"starts with its old data",
		expect: "each message that is acknowledged after the recovery is delivered once, and the old node exits and " +
			"says why",
		run: restoreCopy,
	}}
}

func restoreCopy(e *env) {
	e.start(setup{noLoad: true})
	c := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Dial: e.Dial})
	defer c.Close()
	s := parley.NewSession(c)
	harness.MustDo(e.T, s, parley.CreateUser{Name: "ann"})
	var log atomic.Pointer[check.Log] // where new messages are logged: before, and later after
	before, after := check.NewLog(), check.NewLog()
	log.Store(before)
	stop := make(chan struct{})
	var load sync.WaitGroup
	load.Go(func() {
		var pending sync.WaitGroup
		defer pending.Wait()
		for {
			select {
			case <-stop:
				return
			case <-time.After(2 * time.Millisecond):
			}
			now, from := log.Load(), "before"
			if now == after {
				from = "after"
			}
			pending.Add(1)
			now.Start(e.Context(), s, check.Stream{From: from, To: "ann"}, func(error) { pending.Done() })
		}
	})
	reader := after.Reader("reader", "ann")
	ctx, stopReading := context.WithCancel(e.Context())
	var reading sync.WaitGroup
	reading.Go(func() {
		for at := parley.MessageID(0); ctx.Err() == nil; {
			for m, err := range c.Watch(ctx, "ann", at) {
				if err != nil {
					break
				}
				at = m.ID
				if m.From == "after" {
					reader.Deliver(m)
				}
			}
		}
	})
	acked := func(l *check.Log, n int) {
		e.Helper()
		for end := time.Now().Add(wait.Timeout); l.Verdict().Acknowledged < n; time.Sleep(10 * time.Millisecond) { // between polls
			if time.Now().After(end) {
				e.Fatalf("only %v within %v", l.Verdict(), wait.Timeout)
			}
		}
	}

	n, image := e.follower(), filepath.Join(e.ramDir(), "copy")
	acked(before, 200)
	e.killAndCopy(n, image)
	e.startNode(n)
	acked(before, before.Verdict().Acknowledged+200)
	e.fault("restore", "from a copy of %s", n.Name)
	for _, n := range e.Nodes() {
		n.Kill()
	}
	log.Store(after)
	if err := errors.Join(os.RemoveAll(n.Data), copyFiles(image, n.Data)); err != nil {
		e.Fatal(err)
	}
	if out, err := exec.Command(harness.Binary, "recover", "--data", n.Data, "--name", n.Name).CombinedOutput(); err != nil {
		e.Fatalf("%v: %s", err, out)
	}
	e.startNode(n)
	acked(after, 200)
	for i, old := range harness.OtherNodes(e.Cluster, n) {
		if i == 0 {
			e.allowExit(old, true)
			e.startNode(old)
			if said := e.awaitExit(old, wait.Timeout); !strings.Contains(said, "was replaced by a restore") {
				e.Errorf("%s has old data and says: %s", old.Name, said)
			}
		}
		if err := os.RemoveAll(old.Data); err != nil {
			e.Fatal(err)
		}
		e.startNode(old, "--join")
	}
	e.awaitReady()
	e.allowExit(harness.OtherNodes(e.Cluster, n)[0], false) // only now, because its exit is reported asynchronously
	acked(after, after.Verdict().Acknowledged+200)
	close(stop)
	load.Wait()
	for end := time.Now().Add(wait.Timeout); after.Missing() > 0 && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond) // between polls
	}
	stopReading()
	reading.Wait()
	if e.delivery = after.Verdict(); !e.delivery.OK() {
		e.Errorf("%v\n%s", e.delivery, strings.Join(after.Problems(), "\n"))
	}
}
