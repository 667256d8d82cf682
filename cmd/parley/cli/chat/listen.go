package chat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// listenCmd implements 'parley listen'.
type listenCmd struct {
	*cli.App
	cli.Remote
	json  bool
	count uint64
	drain bool
	quiet bool
}

func newListenCmd(a *cli.App) *cobra.Command {
	l := &listenCmd{App: a}
	cmd := &cobra.Command{
		Use:   "listen USER",
		Short: "Print and acknowledge the messages of a user and of its rooms",
		Long: `Listen prints the unread messages of a user, and those of the user's rooms. Then
it prints new messages as they arrive. It acknowledges a message after printing it, so
the message is not shown again, on any machine. If listen is killed in between, the next
'parley listen' repeats the message.

With --drain, messages of rooms may be left for the next time. 'parley history' shows them.

Listen continues when nodes fail. It exits on Ctrl-C (exit status 0), when the user
is deleted (1), or as --count and --drain say.`,
		Args: cli.ExactArgs("the user's name"),
		RunE: func(cmd *cobra.Command, args []string) error { return l.run(cmd.Context(), args[0]) },
	}
	l.Remote.AddFlags(cmd, "maximum `time` to open the mailbox")
	f := cmd.Flags()
	f.BoolVar(&l.json, "json", false, "print one JSON object per line: id, number, from, to, body, time, kind")
	f.Uint64Var(&l.count, "count", 0, "exit after this `number` of messages (0 = never)")
	f.BoolVar(&l.drain, "drain", false,
		"exit after the mail that was unread at the start, without waiting for messages of rooms")
	f.BoolVar(&l.quiet, "quiet", false, "do not print lost connections on stderr")
	return cmd
}

func (l *listenCmd) run(ctx context.Context, user string) error {
	l.Login.User = cmp.Or(l.Login.User, user)
	failovers := newFailoverReporter(func(line string) { fmt.Fprintf(l.Stderr, "parley: %s\n", cli.Escape(line)) })
	c, err := l.Dial(func(cfg *client.Config) { cfg.Events = failovers.noteEvent })
	if err != nil {
		return err
	}
	defer c.Close()
	if !l.quiet {
		stopReporting := failovers.start(c, func(ctx context.Context) error { return l.Diagnose(ctx, c) })
		defer stopReporting()
	}
	opening, cancel := l.WithTimeout(ctx, c)
	box, err := peekMailbox(opening, c, user)
	cancel()
	if err != nil {
		return l.Login.AddHint(err)
	}
	if l.drain && box.Unread == 0 {
		return nil
	}
	last, err := l.printUntilDone(ctx, c, user, box.Last)
	// Receive acknowledges a message only when the next one is requested, so stopping early leaves
	// the last one unacknowledged.
	if l.count > 0 || l.drain {
		err = errors.Join(err, acknowledge(ctx, c, user, last, l.Timeout))
	}
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return nil // Ctrl-C is the normal way to stop listening
	}
	return err
}

// errReadElsewhere stops 'listen --drain' when another client has acknowledged the remaining
// messages.
var errReadElsewhere = errors.New("read elsewhere")

// printUntilDone calls print. With --drain, it also polls the mailbox and stops once no message up
// to end is unread, because print would wait forever for messages that another client has taken.
func (l *listenCmd) printUntilDone(
	ctx context.Context, c *client.Client, user string, end parley.MessageID,
) (parley.MessageID, error) {
	if !l.drain {
		return l.print(ctx, c, user, end)
	}
	ctx, stop := context.WithCancelCause(ctx)
	var poller sync.WaitGroup
	poller.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			box, err := c.Get(ctx, parley.Inbox{User: user, Limit: 1})
			if err == nil && box.Code == parley.CodeOK && (box.Unread == 0 || box.Messages[0].ID > end) {
				stop(errReadElsewhere)
			}
		}
	})
	last, err := l.print(ctx, c, user, end)
	stop(nil)
	poller.Wait()
	if errors.Is(err, errReadElsewhere) {
		err = nil
	}
	return last, err
}

// print prints messages until --count or --drain end it. It returns the ID of the last
// printed message.
func (l *listenCmd) print(ctx context.Context, c *client.Client, user string, end parley.MessageID) (parley.MessageID, error) {
	var last parley.MessageID
	var n uint64
	for m, err := range c.Receive(ctx, user, 0) {
		if err != nil {
			return last, err
		}
		if err := cli.PrintMessage(l.Stdout, m, cmp.Or(m.To, user), l.json); err != nil {
			return last, err // m was not printed, so it must stay unread
		}
		last = m.ID
		n++
		if n == l.count || l.drain && m.ID >= end {
			return last, nil
		}
	}
	return last, nil
}

// peekMailbox returns the number of a user's unread messages and the ID of the newest one, without
// fetching any.
func peekMailbox(ctx context.Context, s parley.Service, user string) (parley.Result, error) {
	return parley.Ask(ctx, s, parley.Inbox{User: user, Limit: -1})
}

// acknowledge acknowledges the user's messages up to and including upTo, also those in rooms.
func acknowledge(ctx context.Context, c *client.Client, user string, upTo parley.MessageID, timeout time.Duration) error {
	if upTo == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	res, err := parley.Do(ctx, c, parley.Request{Command: parley.Ack{User: user, UpTo: upTo, Rooms: true}})
	if err != nil {
		return err
	}
	return res.Err()
}
