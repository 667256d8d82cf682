package chat

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

// recoveringCluster answers queries once recovered is closed.
type recoveringCluster struct {
	parley.Service
	recovered chan struct{}
	nodes     []parley.Node
}

func (c recoveringCluster) Get(ctx context.Context, _ parley.Query) (parley.Result, error) {
	select {
	case <-c.recovered:
		return parley.Result{Nodes: c.nodes}, nil
	case <-ctx.Done():
		return parley.Result{}, ctx.Err()
	}
}

func TestFailoverIsReportedOnceAndTruthfully(t *testing.T) {
	const election = 48 * time.Millisecond
	lost, retry := client.Event{Kind: client.Lost, Node: "n1"}, client.Event{Kind: client.Retrying}
	redirect := func(node string) client.Event { return client.Event{Kind: client.Redirected, Node: node} }
	connect := func(node string) client.Event { return client.Event{Kind: client.Connected, Node: node} }
	for name, c := range map[string]struct {
		events []client.Event
		isDown bool // n1, as the cluster sees it
		lasts  time.Duration
		want   []string
	}{
		"the node dies": {
			[]client.Event{lost, redirect("n1"), retry, retry, redirect("n2"), connect("n2")}, true, election,
			[]string{"n1 is down; now at n2 (48 ms)"},
		},
		"the connection breaks": {
			[]client.Event{lost, connect("n1")}, false, election,
			[]string{"lost the connection to n1; reconnected (48 ms)"},
		},
		"only the client cannot reach the node": {
			[]client.Event{lost, redirect("n1"), connect("n2")}, false, election,
			[]string{"lost the connection to n1; now at n2 (48 ms)"},
		},
		"the leader hands over": {
			[]client.Event{redirect("n2"), connect("n2")}, false, election,
			[]string{"moved from n1 to the leader n2"},
		},
		"the next node has no majority": {
			[]client.Event{lost, retry, connect("n2"), retry}, true, time.Hour,
			[]string{"no majority; still trying", "the cluster answers again; now at n2"},
		},
		"the connection outlasts an outage": {
			[]client.Event{retry, retry}, false, time.Hour,
			[]string{"no majority; still trying", "the cluster answers again; now at n1"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var said []string
				r := newFailoverReporter(func(line string) { said = append(said, line) })
				cluster := recoveringCluster{recovered: make(chan struct{}), nodes: []parley.Node{{ID: "n1", Reachable: !c.isDown}}}
				stop := r.start(cluster, func(context.Context) error { return errors.New("no majority") })
				r.noteEvent(connect("n1"))
				for _, e := range c.events {
					if e.Kind == client.Connected && c.events[0] == lost {
						e.FailedAt = time.Now()
					}
					r.noteEvent(e)
					synctest.Wait()
				}
				time.Sleep(c.lasts) // on the fake clock
				close(cluster.recovered)
				synctest.Wait()
				stop()
				if !slices.Equal(said, c.want) {
					t.Errorf("said %q, want %q", said, c.want)
				}
			})
		})
	}
}
