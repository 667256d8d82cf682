package chaos

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench/load"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
)

// ircClient is a client that sends and receives messages over IRC. It connects to another node
// when its node fails. It does everything else with the client library.
type ircClient struct {
	load.Client
	nodes  []string // addresses for IRC
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	queues  map[string]chan ircSend // by nick
	running sync.WaitGroup
}

// ircSend is a message to send.
type ircSend struct {
	parley.Send
	done func(parley.Result, error)
}

// NewIRCClient returns a client that sends and receives over IRC, and does everything else with c.
func NewIRCClient(c load.Client, nodes []*local.Node) load.Client {
	ctx, cancel := context.WithCancel(context.Background())
	var addresses []string
	for _, i := range rand.Perm(len(nodes)) { // so that clients use all nodes
		addresses = append(addresses, nodes[i].IRC)
	}
	return &ircClient{Client: c, nodes: addresses, ctx: ctx, cancel: cancel, queues: make(map[string]chan ircSend)}
}

// Close implements [load.Client].
func (c *ircClient) Close() error {
	c.cancel()
	c.running.Wait()
	return c.Client.Close()
}

// Start implements [parley.Service]. Each sender has a connection of its own.
func (c *ircClient) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	send, ok := r.Command.(parley.Send)
	if !ok {
		c.Client.Start(ctx, r, done)
		return
	}
	if r.Session.Index() == 0 { // open the session; otherwise it assumes that nothing was ever sent
		done(parley.Result{Code: parley.CodeSessionOver, Index: 1}, nil)
		return
	}
	c.mu.Lock()
	queue := c.queues[send.From]
	if queue == nil {
		queue = make(chan ircSend)
		c.queues[send.From] = queue
		c.running.Go(func() { c.sendLoop(send.From, queue) })
	}
	c.mu.Unlock()
	select {
	case queue <- ircSend{send, done}:
	case <-ctx.Done():
		done(parley.Result{}, parley.NotSent(context.Cause(ctx)))
	case <-c.ctx.Done():
		done(parley.Result{}, parley.NotSent(context.Cause(c.ctx)))
	}
}

// sendLoop sends the messages of one sender, one after the other. A message is acknowledged when its
// echo comes back.
func (c *ircClient) sendLoop(nick string, queue <-chan ircSend) {
	var conn *ircConn
	defer func() { conn.close() }()
	for label := 1; ; label++ {
		var s ircSend
		select {
		case s = <-queue:
		case <-c.ctx.Done():
			return
		}
		if conn == nil {
			if conn = c.connect(c.ctx, nick); conn == nil {
				s.done(parley.Result{}, parley.NotSent(c.ctx.Err()))
				return
			}
			conn.silent = true // only this user's reader may acknowledge messages
		}
		conn.send(fmt.Sprintf("@label=%d PRIVMSG %s :%s", label, s.To, s.Body))
		for {
			m, err := conn.next()
			if err != nil {
				conn.close()
				conn = nil
				s.done(parley.Result{}, parley.Errorf(parley.CodeOutcomeUnknown, "no echo: %v", err))
				break
			}
			if _, l := m.GetTag("label"); l != fmt.Sprint(label) {
				continue
			}
			_, text := m.GetTag("msgid")
			id, err := parley.ParseMessageID(text)
			if err != nil {
				err = parley.Errorf(parley.CodeOutcomeUnknown, "the answer is %s %q", m.Command, m.Params)
			}
			s.done(parley.Result{Message: id}, err)
			break
		}
	}
}

// Receive implements [load.Client]. Like a real IRC client, it drops messages whose msgid it has
// already seen.
func (c *ircClient) Receive(ctx context.Context, user string, last parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		for {
			conn := c.connect(ctx, user)
			if conn == nil {
				yield(parley.Message{}, ctx.Err())
				return
			}
			for {
				m, err := conn.next()
				if err != nil {
					conn.close()
					break
				}
				_, text := m.GetTag("msgid")
				id, err := parley.ParseMessageID(text)
				if m.Command != "PRIVMSG" || err != nil || id <= last {
					continue
				}
				last = id
				msg := parley.Message{ID: id, From: m.Nick(), Body: m.Params[1]}
				if strings.HasPrefix(m.Params[0], "#") {
					msg.To = m.Params[0]
				}
				_, at := m.GetTag("time")
				msg.Time, _ = time.Parse(time.RFC3339, at)
				if !yield(msg, nil) {
					conn.close()
					return
				}
			}
		}
	}
}

// ircConn is a connection to one node.
type ircConn struct {
	nc     net.Conn
	in     *bufio.Reader
	stop   func() bool // unregisters the callback that closes nc when the context is done
	silent bool        // it acknowledges no messages
}

// connect tries the nodes in turn, with backoff, until one registers the nick. It returns nil when
// ctx is done.
func (c *ircClient) connect(ctx context.Context, nick string) *ircConn {
	for i := 0; pause.For(ctx, time.Duration(min(i, 10))*10*time.Millisecond); i++ {
		nc, err := net.DialTimeout("tcp", c.nodes[i%len(c.nodes)], time.Second)
		if err != nil {
			continue
		}
		conn := &ircConn{nc: nc, in: bufio.NewReader(nc), stop: context.AfterFunc(ctx, func() { nc.Close() })}
		conn.send("CAP REQ :message-tags server-time echo-message labeled-response batch\r\nNICK " + nick + "\r\nUSER chaos 0 * :chaos\r\nCAP END")
		for {
			m, err := conn.next()
			if err != nil {
				conn.close()
				break
			}
			if m.Command == "376" {
				return conn
			}
		}
	}
	return nil
}

func (c *ircConn) close() {
	if c != nil {
		c.stop()
		c.nc.Close()
	}
}

func (c *ircConn) send(line string) { fmt.Fprint(c.nc, line, "\r\n") } // a write error shows up in the next read

// next returns the next message other than PING. It answers PINGs, which acknowledges the messages
// before them. A silent connection ignores the PINGs that ask for an acknowledgement.
func (c *ircConn) next() (ircmsg.Message, error) {
	for {
		c.nc.SetReadDeadline(time.Now().Add(5 * time.Minute))
		l, err := c.in.ReadString('\n')
		if err != nil {
			return ircmsg.Message{}, err
		}
		m, err := ircmsg.ParseLine(strings.TrimRight(l, "\r\n"))
		if err != nil {
			return m, fmt.Errorf("%q: %w", l, err)
		}
		if m.Command != "PING" {
			return m, nil
		}
		if _, err := parley.ParseMessageID(m.Params[0]); err != nil || !c.silent {
			c.send("PONG " + m.Params[0])
		}
	}
}
