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

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/lab/check"
	"github.com/parley-chat/parley/internal/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/internal/harness"
)

// historyLoad does a little of everything to a few users and keeps the history. Lanes
// use the client library, which goes to the leader. Askers put a question to one
// node, whoever leads, each time over a connection of its own: what a node that is
// stopped finds in its sockets when it goes on was asked while another one led.
type historyLoad struct {
	history *check.History
	cancel  context.CancelFunc
	done    sync.WaitGroup
}

const (
	historyLanes  = 3
	maxThinkTime  = 120 * time.Millisecond // at most, between two operations of a lane
	queryInterval = 150 * time.Millisecond
	queryTimeout  = time.Minute // longer than any pause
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

// finish ends all that and waits until it has.
func (k *historyLoad) finish() {
	k.cancel()
	k.done.Wait()
}

// queryNode asks one node for the names of all users, again and again, and does not wait
// for an answer before the next question, but for one of the last two: many that are
// open at the same time make a history that takes long to judge. Each question is its
// own lane, since the answers may come at any time.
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

// classicList asks over the classic protocol, in which questions wait in the
// node's socket until it reads them.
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
