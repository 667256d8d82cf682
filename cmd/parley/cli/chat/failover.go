package chat

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/pause"
)

const (
	// outageAfter is how long the cluster may fail to answer before that is an outage, and no longer
	// an election.
	outageAfter = 5 * time.Second
	// statusTimeout limits the wait for the cluster's opinion of a node that the client has lost.
	statusTimeout = 5 * time.Second
)

// failoverReporter tells a person what has happened to the connection of one client: one line for a
// failover, and one each for the beginning and the end of an outage.
//
// The client's events cannot be shown as they come. Followers name a dead leader until they have
// elected another, a node may accept a connection without having a majority, and a broken connection
// looks like a dead node. So the reporter waits until the cluster answers again, and then asks it.
type failoverReporter struct {
	say  func(line string) // the line is not yet escaped
	wake chan struct{}

	mu     sync.Mutex
	change connectionChange
}

// connectionChange sums up the client's events since the last report.
type connectionChange struct {
	from     string    // the node at the last report; "" before the first connection
	to       string    // the current node; "" while there is none
	leader   string    // the node that the latest redirect has named
	failedAt time.Time // when a connection first broke or fell silent; zero if none did
}

func newFailoverReporter(say func(line string)) *failoverReporter {
	return &failoverReporter{say: say, wake: make(chan struct{}, 1)}
}

// noteEvent records an event of the client. It does not block.
func (r *failoverReporter) noteEvent(e client.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change := &r.change
	if change.from == "" { // there is no connection to lose yet
		if e.Kind == client.Connected {
			change.from, change.to = e.Node, e.Node
		}
		return
	}
	switch e.Kind {
	case client.Redirected:
		change.leader = e.Node
		return
	case client.Lost:
		change.to = ""
	case client.Connected:
		change.to = e.Node
		if change.failedAt.IsZero() {
			change.failedAt = e.FailedAt
		}
	}
	pause.Notify(r.wake)
}

// takeChange returns what has changed since the last call. It waits until there is a connection or ctx is
// done, because the first answer on a new connection can overtake the event that announces it.
func (r *failoverReporter) takeChange(ctx context.Context) connectionChange {
	for {
		r.mu.Lock()
		change := r.change
		if change.to != "" {
			r.change.from, r.change.failedAt = change.to, time.Time{}
			r.mu.Unlock()
			return change
		}
		r.mu.Unlock()
		select {
		case <-r.wake:
		case <-ctx.Done():
			return connectionChange{}
		}
	}
}

// start reports in the background until stop is called, which must happen before the client is closed.
// diagnose says why the cluster does not answer.
func (r *failoverReporter) start(cluster parley.Service, diagnose func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			select {
			case <-r.wake:
				r.report(ctx, cluster, diagnose)
			case <-ctx.Done():
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// report waits until the cluster answers, and says what has happened, if anything.
func (r *failoverReporter) report(ctx context.Context, cluster parley.Service, diagnose func(context.Context) error) {
	say := func(line string) {
		if line != "" && ctx.Err() == nil {
			r.say(line)
		}
	}
	election, cancel := context.WithTimeout(ctx, outageAfter)
	defer cancel()
	if awaitMajority(election, cluster) {
		say(r.takeChange(ctx).describe(ctx, cluster))
		return
	}
	say(fmt.Sprintf("%v; still trying", diagnose(ctx)))
	if awaitMajority(ctx, cluster) {
		say("the cluster answers again; now at " + r.takeChange(ctx).to)
	}
}

// awaitMajority reports whether the cluster answers before ctx is done. Its query needs a majority,
// but no login, and the client retries it.
func awaitMajority(ctx context.Context, cluster parley.Service) bool {
	_, err := cluster.Get(ctx, parley.GetPolicy{})
	return err == nil || ctx.Err() == nil // a refusal is an answer, too
}

// describe returns the line for a change that has just ended, or "" if nothing has changed.
func (c connectionChange) describe(ctx context.Context, cluster parley.Service) string {
	if c.failedAt.IsZero() {
		switch c.to {
		case c.from:
			return ""
		case c.leader:
			return fmt.Sprintf("moved from %s to the leader %s", c.from, c.to)
		}
		return fmt.Sprintf("moved from %s to %s", c.from, c.to)
	}
	took := time.Since(c.failedAt).Milliseconds()
	switch {
	case c.to == c.from:
		return fmt.Sprintf("lost the connection to %s; reconnected (%d ms)", c.from, took)
	case isDown(ctx, cluster, c.from):
		return fmt.Sprintf("%s is down; now at %s (%d ms)", c.from, c.to, took)
	}
	return fmt.Sprintf("lost the connection to %s; now at %s (%d ms)", c.from, c.to, took)
}

// isDown reports whether the cluster confirms that it cannot reach a node either.
func isDown(ctx context.Context, cluster parley.Service, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	status, err := parley.Ask(ctx, cluster, parley.Status{})
	return err == nil && slices.ContainsFunc(status.Nodes, func(n parley.Node) bool { return n.ID == node && !n.Reachable })
}
