package matrix

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/internal/harness"
)

// historyLoad runs random operations on a few users, and records them for the linearizability
// check. Its lanes use the client library, which talks to the leader. It also queries each node
// directly, on a new connection each time. That exposes stale reads: a paused leader that resumes
// finds queries in its sockets that were sent while another node led.
type historyLoad struct {
	history *check.History
	cancel  context.CancelFunc
	done    sync.WaitGroup
}

const (
	historyLanes  = 3
	maxThinkTime  = 120 * time.Millisecond // longest pause between two operations of a lane
	queryInterval = 150 * time.Millisecond
	queryTimeout  = time.Minute // longer than any scenario pauses a node
)

func startHistoryLoad(t *testing.T, c *local.Cluster, seed uint64) *historyLoad {
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	k := &historyLoad{history: check.NewHistory(), cancel: cancel}
	for i := range historyLanes {
		l := &check.Lane{
			History: k.history, Number: i, Rand: rand.New(rand.NewPCG(seed, uint64(1+i))),
			Service: harness.NewClientWith(t, client.Config{Servers: c.Servers(), Dial: c.Dial}),
		}
		k.done.Go(func() { l.Run(ctx, maxThinkTime) })
	}
	for i, n := range c.Nodes() {
		k.done.Go(func() { k.queryNode(ctx, historyLanes+1000*(i+1), c, n.Client) })
	}
	return k
}

// finish stops the load and waits for its goroutines.
func (k *historyLoad) finish() {
	k.cancel()
	k.done.Wait()
}

// queryNode repeatedly lists the users at one node. At most two queries are pending, because many
// concurrent operations make the linearizability check slow. Each query gets a lane of its own,
// since they overlap.
func (k *historyLoad) queryNode(ctx context.Context, lane int, c *local.Cluster, addr string) {
	open := make(chan struct{}, 2)
	for lane := lane; pause.For(ctx, queryInterval); lane++ {
		select {
		case open <- struct{}{}:
		case <-ctx.Done():
			return
		}
		k.done.Go(func() {
			defer func() { <-open }()
			ctx, cancel := context.WithTimeout(ctx, queryTimeout)
			defer cancel()
			op := k.history.Invoke(lane, parley.Users{Pattern: "^u[0-9]"})
			names, err := classicList(ctx, c, addr, "^u[0-9]")
			if err != nil {
				op.Fail(err)
				return
			}
			op.Answer(parley.Result{Code: parley.CodeOK, Names: names})
		})
	}
}

// classicList lists users over the classic protocol. That needs no handshake, so the query waits
// in the socket of a paused node.
func classicList(ctx context.Context, c *local.Cluster, addr, pattern string) (names []string, err error) {
	conn, err := c.Dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	frame := make([]byte, 1024)
	copy(frame, "list")
	copy(frame[15:], pattern)
	if _, err := conn.Write(frame); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(conn, frame); err != nil {
		return nil, err
	}
	command, list := strings.TrimRight(string(frame[:15]), "\x00"), strings.TrimRight(string(frame[15:]), "\x00")
	switch {
	case command != "list":
		return nil, fmt.Errorf("list is answered %s", command)
	case list == "":
		return nil, nil
	}
	return strings.Split(list, ","), nil
}
