package check

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Lane does random operations, one after the other in one session, and records them in
// a [History]. All lanes of a history use the same few users.
type Lane struct {
	History *History
	Number  int // different for each lane
	Service parley.Service
	Rand    *rand.Rand

	session *parley.Session
	last    map[string]parley.MessageID // a message of each user that this lane has seen
}

// laneUsers is the number of users: u0, u1 and so on.
const laneUsers = 3

// laneTimeout is how long most operations may take.
const laneTimeout = time.Minute

// Run does operations until ctx ends, with pauses of up to think.
func (l *Lane) Run(ctx context.Context, think time.Duration) {
	l.session, l.last = parley.NewSession(l.Service), make(map[string]parley.MessageID)
	for n := 0; pause.For(ctx, time.Duration(l.Rand.Int64N(int64(think)))); n++ {
		l.operation(n)
	}
	// After this answer, a command that was canceled can no longer take effect.
	l.do(parley.Ack{User: "nobody"}, laneTimeout)
}

func (l *Lane) operation(n int) {
	user := fmt.Sprint("u", l.Rand.IntN(laneUsers))
	var command parley.Command
	switch p := l.Rand.IntN(100); {
	case p < 12:
		command = parley.CreateUser{Name: user}
	case p < 17:
		command = parley.DeleteUser{Name: user}
	case p < 50:
		command = parley.Send{From: fmt.Sprint("lane", l.Number), To: user, Body: fmt.Sprintf("%d-%d", l.Number, n)}
	case p < 65:
		command = parley.Ack{User: user, UpTo: l.last[user]}
	case p < 90:
		if r, ok := l.Get(parley.Inbox{User: user}); ok && len(r.Messages) > 0 {
			l.last[user] = r.Messages[l.Rand.IntN(len(r.Messages))].ID
		}
		return
	default:
		l.Get(parley.Users{Pattern: "^u[0-9]"})
		return
	}
	timeout := laneTimeout
	if l.Rand.IntN(10) == 0 { // this one may be canceled
		timeout = time.Duration(l.Rand.Int64N(int64(200 * time.Millisecond)))
	}
	l.do(command, timeout)
}

func (l *Lane) do(c parley.Command, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout+time.Millisecond)
	defer cancel()
	op := l.History.Invoke(l.Number, c)
	if r, err := l.session.Do(ctx, c); err != nil {
		op.Fail(err)
	} else {
		op.Answer(r)
	}
}

// Get sends a query. It reports whether there is an answer.
func (l *Lane) Get(q parley.Query) (parley.Result, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), laneTimeout)
	defer cancel()
	op := l.History.Invoke(l.Number, q)
	r, err := l.Service.Get(ctx, q)
	if err != nil {
		op.Fail(err)
		return r, false
	}
	op.Answer(r)
	return r, true
}

// Final queries all mailboxes and the list of users, and returns an error if they are not answered
// in time. Call it after all other operations have ended.
func (l *Lane) Final(within time.Duration) error {
	queries := []parley.Query{parley.Users{Pattern: "^u[0-9]"}}
	for i := range laneUsers {
		queries = append(queries, parley.Inbox{User: fmt.Sprint("u", i)})
	}
	deadline := time.Now().Add(within)
	for _, q := range queries {
		for {
			if _, ok := l.Get(q); ok {
				break
			}
			if time.Now().After(deadline) {
				return fmt.Errorf("a healthy cluster does not answer %T", q)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	return nil
}
