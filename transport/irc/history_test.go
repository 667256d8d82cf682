package irc

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// archive is a service with one conversation. A page has two of its messages.
type archive struct {
	*parleytest.Fake
	messages []parley.Message
	read     int // messages that were returned
}

func (a *archive) Get(_ context.Context, q parley.Query) (parley.Result, error) {
	h, ok := q.(parley.History)
	if !ok {
		return parley.Result{}, nil
	}
	found := slices.DeleteFunc(slices.Clone(a.messages), func(m parley.Message) bool {
		return m.ID <= h.After || h.Before != 0 && m.ID >= h.Before
	})
	n := min(2, h.Limit, len(found))
	if h.After == 0 {
		found = found[len(found)-n:]
	} else {
		found = found[:n]
	}
	a.read += len(found)
	return parley.Result{Messages: found}, nil
}

// TestHistoryHasBackpressure: the node reads the next messages only when the client has consumed the
// previous ones, and the client gets all of them in order.
func TestHistoryHasBackpressure(t *testing.T) {
	for command, want := range map[string][3]int{ // the first message, the last one, and how many may be read at first
		"LATEST #a * 100":                     {100, 199, 110}, // to find the first one
		"LATEST #a msgid=%3d 100":             {100, 199, 110},
		"BEFORE #a msgid=%100d 50":            {50, 99, 60},
		"AFTER #a msgid=%100d 50":             {101, 150, 10},
		"AROUND #a msgid=%100d 60":            {70, 129, 40},
		"BETWEEN #a msgid=%50d msgid=%9d 31":  {19, 49, 40},
		"BETWEEN #a msgid=%9d msgid=%50d 100": {10, 49, 10},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := &archive{Fake: parleytest.NewFake()}
			defer a.Close()
			for i := range 200 {
				body := fmt.Sprint(i, " ", strings.Repeat("x", 30_000))
				a.messages = append(a.messages, parley.Message{ID: parley.MessageID(i + 1), From: "ann", To: "#a", Body: body})
			}
			words := strings.Fields(command)
			for i, w := range words {
				var n int
				if _, err := fmt.Sscanf(w, "msgid=%%%dd", &n); err == nil {
					words[i] = "msgid=" + a.messages[n].ID.String()
				}
			}
			server, client := net.Pipe()
			defer client.Close()
			c := newConn(New(Config{Node: "n1", Service: func(string) parley.Service { return a }}), server)
			c.ctx, c.cancel = context.WithCancelCause(t.Context())
			c.registered, c.nick = true, "ann"
			c.caps.Store(uint32(capBatch))
			done := make(chan error, 1)
			go func() { done <- c.handle("CHATHISTORY " + strings.Join(words, " ")) }()
			synctest.Wait() // the client reads nothing
			if a.read > want[2] {
				t.Errorf("%s: %d messages were read for a client that does not read, want at most %d", command, a.read, want[2])
			}
			var got []int
			for lines := bufio.NewScanner(client); lines.Scan() && !strings.Contains(lines.Text(), "BATCH -"); {
				_, text, _ := strings.Cut(lines.Text(), " PRIVMSG #a :")
				var n int
				if !strings.HasPrefix(text, "x") {
					if _, err := fmt.Sscan(text, &n); err == nil {
						got = append(got, n)
					}
				}
			}
			if err := <-done; err != nil {
				t.Error(err)
			}
			var all []int
			for i := want[0]; i <= want[1]; i++ {
				all = append(all, i)
			}
			if !slices.Equal(got, all) {
				t.Errorf("%s: messages %v, want %d to %d", command, got, want[0], want[1])
			}
			c.cancel(nil)
		})
	}
}
