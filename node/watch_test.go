package node

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// reader watches a mailbox, and resumes from its position after each retryable error. It checks that no
// message is skipped or repeated.
func reader(ctx context.Context, t *testing.T, n *Node, user string, got chan<- parley.Message) {
	var at parley.MessageID
	last := uint64(0)
	for ctx.Err() == nil {
		for m, err := range n.Watch(ctx, user, at) {
			if err != nil {
				if ctx.Err() == nil && !parley.CodeOf(err).Retryable() {
					t.Errorf("watch: %v", err)
				}
				break
			}
			if m.Number != last+1 {
				t.Errorf("message %d after %d", m.Number, last)
				return
			}
			at, last = m.ID, m.Number
			got <- m
		}
		time.Sleep(time.Millisecond)
	}
}

func TestWatchAcrossLeaders(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, hasty)
	must(t, c.leader(), parley.CreateUser{Name: "box"})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer func() { cancel(); wg.Wait() }()
	watches := make([]chan parley.Message, 3)
	for i, n := range c.all() {
		watches[i] = make(chan parley.Message, 4096)
		wg.Go(func() { reader(ctx, t, n, "box", watches[i]) })
	}
	l := startLoad(t, c.all())
	for range 3 {
		old := c.leader().cfg.Name
		c.f.isolate(old, true)
		before := l.total()
		c.leader(c.others(old)...)
		eventually(t, "messages", func() bool { return l.total() > before+20 })
		c.f.isolate(old, false)
		c.leader()
	}
	l.end(c.leader())
	for i := range watches {
		for k := range l.total() {
			select {
			case <-watches[i]:
			case <-time.After(patience):
				t.Fatalf("watch %d saw %d of %d messages", i, k, l.total())
			}
		}
	}
}

// TestWatchLargeMail checks that a watch whose queue has overflowed catches up from the mailbox.
func TestWatchLargeMail(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	must(t, n, parley.CreateUser{Name: "box"})
	large := parley.Send{To: "box", Body: strings.Repeat("x", 60<<10)}
	// The watch begins with a single page. With more, it would read the mailbox again even without an overflow.
	must(t, n, large)
	const total = 21 // more than a watcher's queue holds
	var seen uint64
	for m, err := range n.Watch(deadline(t, patience), "box", 0) {
		seen++
		if err != nil || m.Number != seen || m.Body != large.Body {
			t.Fatalf("want message %d, got message %d with %d bytes and error %v", seen, m.Number, len(m.Body), err)
		}
		switch seen {
		case 1:
			for range total - 1 {
				must(t, n, large)
			}
			eventually(t, "an overflow", func() bool { return n.hub.Overflows() > 0 })
		case total:
			return
		}
	}
	t.Fatalf("the watch ended after %d of %d messages", seen, total)
}

func TestWatchEndsWithTheNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	must(t, n, parley.CreateUser{Name: "box"})
	must(t, n, parley.Send{To: "box", Body: "x"})
	started, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		for _, err := range n.Watch(context.Background(), "box", 0) {
			if err != nil {
				ended <- err
				return
			}
			close(started)
		}
	}()
	<-started
	c.stop("n1")
	if err := <-ended; parley.CodeOf(err) != parley.CodeShuttingDown {
		t.Errorf("the watch ended with %v", err)
	}
}

// A client may resume a watch from a message that this node has not applied yet. The node must catch up,
// and not mistake the ID for one from another cluster.
func TestWatchOnLaggingFollower(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader, lagging := c.leader(), c.follower()
	must(t, leader, parley.CreateUser{Name: "box"})
	for range 5 {
		c.f.isolate(lagging.cfg.Name, true)
		id := must(t, leader, parley.Send{To: "box", Body: "before"}).Message
		c.f.isolate(lagging.cfg.Name, false)
		next := must(t, leader, parley.Send{To: "box", Body: "after"}).Message
		ctx := deadline(t, patience)
		for seen := false; !seen; {
			for m, err := range lagging.Watch(ctx, "box", id) {
				if err != nil && !parley.CodeOf(err).Retryable() {
					t.Fatal(err)
				}
				if seen = err == nil; seen && m.ID != next {
					t.Fatalf("message %v after %v, want %v", m.ID, id, next)
				}
				break
			}
		}
	}
}

// A watch from the beginning skips direct messages that were already acknowledged, also beyond its first page.
func TestWatchFromStart(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, nil).leader()
	for _, c := range []parley.Command{
		parley.CreateUser{Name: "ann"}, parley.CreateUser{Name: "bob"}, parley.CreateRoom{Name: "#ops", By: "ann"},
	} {
		must(t, n, c)
	}
	for range 300 { // more than a page
		must(t, n, parley.Send{From: "ann", To: "#ops", Body: "room"})
	}
	must(t, n, parley.Send{From: "bob", To: "ann", Body: "read"})
	must(t, n, parley.Ack{User: "ann", UpTo: 1 << 60}) // does not remove the messages of rooms
	must(t, n, parley.Send{From: "ann", To: "bob", Body: "sent"})
	must(t, n, parley.Send{From: "bob", To: "ann", Body: "unread"})
	for m, err := range n.Watch(deadline(t, patience), "ann", 0) {
		if err != nil || m.Body != "room" && m.Body != "unread" {
			t.Fatalf("%q, %v", m.Body, err)
		}
		if m.Body == "unread" {
			break
		}
	}
}

// An isolated node reports after some seconds that it has no leader, and keeps doing so until it is back.
func TestMissingLeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, hasty)
	cut := c.leader()
	c.announced()
	missing := func(want time.Duration) {
		t.Helper()
		eventually(t, "a leader that is missing for "+want.String(), func() bool {
			l, changed := cut.Leadership()
			if l.Missing < want || want == 0 && l.ID == "" {
				<-changed
				return false
			}
			return l.Missing == want
		})
	}
	c.f.isolate(cut.cfg.Name, true)
	missing(leaveStep)
	missing(2 * leaveStep)
	if l, _ := c.leader(c.others(cut.cfg.Name)...).Leadership(); l.Missing > 0 {
		t.Errorf("a node with a leader says %+v", l)
	}
	c.f.isolate(cut.cfg.Name, false)
	missing(0)
}
