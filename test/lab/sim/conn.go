package sim

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/node"
)

// conn is a connection from a process to a node, for commands and calls. It ends when a
// process dies, when the network resets it, or when a message takes too long. Then pending
// commands fail. They may have arrived, or may still arrive.
type conn struct {
	from, to *Port
	closed   chan struct{}
	once     sync.Once
	ctx      context.Context // context of the requests at the receiver
	cancel   context.CancelFunc
	reset    <-chan struct{}
	commands *stream

	mu          sync.Mutex
	waiting     context.Context // ends when the pending commands fail
	stopWaiting context.CancelFunc
}

// dial returns the connection to a node. It makes one if there is none.
func (p *Port) dial(to string) (*conn, error) {
	q := p.net.port(to)
	there := q != nil && q.served() != nil && p.checkKeys(q) == nil
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.conns[to]; c != nil && !c.isClosed() {
		return c, nil
	}
	if !there || p.dead() {
		return nil, parley.Errorf(parley.CodeNotLeader, "no connection to %s", to)
	}
	p.conns[to] = p.newConn(q)
	return p.conns[to], nil
}

func (p *Port) newConn(q *Port) *conn {
	c := &conn{from: p, to: q, closed: make(chan struct{}), reset: p.net.broken(p.name, q.name)}
	c.commands = p.net.newStream(p.name, q.name)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.waiting, c.stopWaiting = context.WithCancel(c.ctx)
	go func() {
		select {
		case <-c.closed:
		case <-c.reset:
		case <-p.gone:
		case <-q.gone:
		}
		c.close()
	}()
	return c
}

func (c *conn) target() *node.Node { return c.to.served() }

func (c *conn) close() {
	c.once.Do(func() {
		close(c.closed)
		c.cancel()
	})
}

func (c *conn) isClosed() bool {
	select {
	case <-c.closed:
		return true
	default:
		return c.from.dead() || c.to.dead()
	}
}

func (c *conn) interrupted() error {
	return parley.Errorf(parley.CodeInterrupted, "connection to %s lost", c.to.name)
}

// start sends a command. If forwarded, the node must not forward it again.
func (c *conn) start(r parley.Request, forwarded bool, done func(parley.Result, error)) {
	finish := first(done)
	c.mu.Lock()
	stop := context.AfterFunc(c.waiting, func() { finish(parley.Result{}, c.interrupted()) })
	c.mu.Unlock()
	c.push(c.commands, c.from, func() {
		if c.to.dead() {
			return
		}
		n := c.target()
		var to parley.Service = n
		if forwarded {
			to = n.Local()
		}
		to.Start(context.WithoutCancel(c.ctx), r, func(r parley.Result, err error) {
			go func() {
				if c.pass(c.to.name, c.from.name) {
					stop()
					finish(r, err)
				}
			}()
		})
	})
}

// interrupt fails the pending commands, and leaves the connection open.
func (c *conn) interrupt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopWaiting()
	c.waiting, c.stopWaiting = context.WithCancel(c.ctx)
}

// first returns a function that calls done only the first time.
func first(done func(parley.Result, error)) func(parley.Result, error) {
	var once sync.Once
	return func(r parley.Result, err error) { once.Do(func() { done(r, err) }) }
}

// push sends a message from one end of the connection, behind the earlier ones of a stream. It may
// arrive after the connection is closed.
func (c *conn) push(s *stream, sender *Port, deliver func()) {
	limit := time.AfterFunc(idleTimeout, c.close)
	s.send(func(f fate) {
		limit.Stop()
		if f == lost || sender.powerLost.Load() {
			c.close()
			return
		}
		deliver()
	})
}

// pass sleeps for the transit time of one message, and reports whether the message arrives.
func (c *conn) pass(from, to string) bool {
	limit := time.AfterFunc(idleTimeout, c.close)
	defer limit.Stop()
	if c.from.net.carry(from, to) == lost || c.from.powerLost.Load() || c.to.powerLost.Load() {
		c.close()
	}
	return !c.isClosed()
}

// watchWindow is how many messages of a watch may be in transit or unread.
const watchWindow = 32

// watch runs a watch at the other end of c. It ends after the first error.
func (c *conn) watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	type item struct {
		message parley.Message
		err     error
	}
	return func(yield func(parley.Message, error) bool) {
		there, cancel := context.WithCancel(c.ctx)
		defer cancel()
		window, arrived := make(chan struct{}, watchWindow), make(chan item, watchWindow)
		go func() {
			s := c.from.net.newStream(c.to.name, c.from.name)
			for m, err := range c.target().Watch(there, user, after) {
				select {
				case window <- struct{}{}:
					c.push(s, c.to, func() { arrived <- item{m, err} })
				case <-there.Done():
					return
				}
			}
		}()
		for {
			var next item
			select {
			case next = <-arrived:
				<-window
			case <-c.closed:
				next.err = c.interrupted()
			case <-ctx.Done():
				next.err = context.Cause(ctx)
			}
			if !yield(next.message, next.err) || next.err != nil {
				return
			}
		}
	}
}

// ask simulates a remote call: it runs answer at the other end of c, with network delays and
// faults in both directions, and returns its result.
func ask[T any](ctx context.Context, c *conn, answer func(context.Context) (T, error)) (T, error) {
	type outcome struct {
		value T
		err   error
	}
	ch := make(chan outcome, 1)
	var none T
	there, cancel := context.WithCancel(c.ctx)
	defer cancel()
	go func() {
		if !c.pass(c.from.name, c.to.name) {
			return
		}
		value, err := answer(there)
		if c.pass(c.to.name, c.from.name) {
			ch <- outcome{value, err}
		}
	}()
	select {
	case o := <-ch:
		return o.value, o.err
	case <-c.closed:
		return none, c.interrupted()
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}
