package irc

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/transport"
)

// mail shows the messages of a user, and what is said in the user's rooms. It watches the
// mailbox, and resumes the watch after an interruption, so that the client does not notice a
// change of leader.
//
// A PING with the ID of the last message follows the messages. The PONG of the client says that
// it has them. Then the gateway acknowledges them, and the next client of the user does not get
// them again. What the client was left to ask for is not acknowledged until it has asked.
//
// It has no goroutine while there are no messages.
type mail struct {
	c       *conn
	watched transport.Resumption // used by the watch only
	old     parley.MessageID     // messages up to this one are from before the connection
	skipOld bool                 // the client asks for the history of rooms by itself

	// sending is held while the client sends a message, or gets another login. So the watch knows
	// whether a message of the user comes from this client.
	sending sync.Mutex
	sent    []sent // messages of this client that the watch has not shown

	mu     sync.Mutex
	readTo map[string]parley.MessageID // what the user has read elsewhere, by conversation
	owed   map[string]parley.MessageID // by room: the first message that was left out, until the client asks
	shown  parley.MessageID            // the last message that was queued
	moved  chan struct{}               // closed when shown changes; nil: nobody waits
	pinged progress                    // of the PING that has no PONG yet; zero: none
	acked  progress
	timer  *time.Timer // of the next PING; nil: none
	pings  bucket
	acking bool // the PONG has come
	ended  bool
	acks   sync.WaitGroup
}

// sent is a message that this client has sent.
type sent struct {
	id    parley.MessageID
	label string
	shown bool // the client has got its echo
}

const (
	// The PING follows after ackDelay, and later if there are many clients. All clients of a
	// node together cause about ackRate acknowledgements a second, because each is a command.
	ackDelay = 200 * time.Millisecond
	ackRate  = 200
	// Some clients count a PONG as one of the commands that they may send in a time. So there is
	// a PING every 5 s at most, after the first ones.
	pingBurst, pingRate = 4, 0.2
)

// start begins to show messages.
func (m *mail) start() {
	go m.watch(m.c.ctx)
}

// stop ends the context of the connection, and waits for a pending acknowledgement.
func (m *mail) stop() {
	m.mu.Lock()
	m.ended = true
	if m.timer != nil {
		m.timer.Stop()
	}
	m.mu.Unlock()
	m.c.cancel(nil)
	m.acks.Wait()
}

func (m *mail) watch(ctx context.Context) {
	login := m.c.login.Load()
	m.c.g.watches.Subscribe(ctx, login.svc, m.c.nick, m.watched.After, func(msg parley.Message, err error) bool {
		if err == nil {
			err = m.show(ctx, &msg)
		}
		if err != nil {
			go m.interrupted(ctx, login, err) // the watch ends when this function has returned
		}
		return err == nil
	}, m.c.out.flush)
}

// interrupted resumes the watch after err, if that is possible. If not, the connection ends.
func (m *mail) interrupted(ctx context.Context, login *login, err error) {
	if m.watched.Resume(ctx, err) || m.hasNewLogin(login) {
		m.watch(ctx)
	} else if ctx.Err() == nil {
		m.c.cancel(quit(err.Error()))
	}
}

// hasNewLogin returns whether REGISTER has replaced a login.
func (m *mail) hasNewLogin(old *login) bool {
	m.sending.Lock()
	defer m.sending.Unlock()
	return m.c.login.Load() != old
}

// show queues a message as soon as there is space.
func (m *mail) show(ctx context.Context, msg *parley.Message) error {
	c := m.c
	if err := c.out.wait(ctx); err != nil {
		return err
	}
	from := fold(msg.From)
	own, mine := from == c.key, sent{}
	if own {
		c.out.add(nil) // previous messages do not wait with find
		mine = m.find(msg.ID)
	}
	if msg.ID > m.old || !m.leavesOut(msg, own) {
		if strings.HasPrefix(msg.To, "#") {
			c.follow(msg.To, from, msg.ID <= m.old)
		}
		switch {
		case c.mistakes(msg):
		case mine.id == 0 || msg.To == "": // somebody writes to oneself
			c.sendMessage(msg, msg.ID <= m.old)
		case !mine.shown && c.has(capEchoMessage):
			c.echo(msg, mine)
		}
	}
	m.watched.After = msg.ID
	m.mu.Lock()
	defer m.mu.Unlock()
	m.shown = msg.ID
	if m.moved != nil {
		close(m.moved)
		m.moved = nil
	}
	m.schedulePing()
	return nil
}

// leavesOut returns whether the client does not get a message from before its connection.
func (m *mail) leavesOut(msg *parley.Message, own bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := conversationOf(msg)
	switch {
	case msg.ID <= m.readTo[key]:
	case !m.skipOld || msg.To == "":
		return false
	case !own && !isEvent(msg) && m.owed[key] == 0:
		m.owed[key] = msg.ID
	}
	return true
}

// asked notes that the client has got the history of a conversation.
func (m *mail) asked(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := fold(name)
	if _, known := m.readTo[key]; known && m.skipOld && strings.HasPrefix(key, "#") {
		m.readTo[key] = m.old // the watch may not have come so far
	}
	if m.owed[key] != 0 {
		delete(m.owed, key)
		m.schedulePing()
	}
}

// progress is how far a client has the messages: those to its user, and those in rooms.
type progress struct{ mail, rooms parley.MessageID }

// progress returns what the answer to a PING would confirm. mu is held.
func (m *mail) progress() progress {
	p := progress{m.shown, m.shown}
	for _, first := range m.owed {
		p.rooms = min(p.rooms, first-1)
	}
	return p
}

// conversationOf returns the folded name of the room or the person that a message belongs to.
func conversationOf(msg *parley.Message) string { return fold(cmp.Or(msg.To, msg.From)) }

// find returns what this client has sent under an ID. It waits if the client sends just now.
func (m *mail) find(id parley.MessageID) (found sent) {
	m.sending.Lock()
	defer m.sending.Unlock()
	for len(m.sent) > 0 && m.sent[0].id <= id {
		if m.sent[0].id == id {
			found = m.sent[0]
		}
		m.sent = m.sent[1:]
	}
	return found
}

// schedulePing makes sure that a PING follows. mu is held.
func (m *mail) schedulePing() {
	if m.pinged.mail != 0 || m.timer != nil || m.ended || m.progress() == m.acked {
		return
	}
	m.c.g.mu.RLock()
	turn := time.Duration(m.c.g.conns) * time.Second / ackRate
	m.c.g.mu.RUnlock()
	turn += rand.N(turn/2 + 1) // jitter, because the members of a room get a message at the same time
	delay := max(ackDelay, turn, m.pings.take(pingBurst, pingRate))
	m.timer = time.AfterFunc(delay, m.ping)
}

func (m *mail) ping() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.timer = nil; m.ended {
		return
	}
	m.pinged = m.progress()
	l := line{command: "PING", params: []string{m.pinged.mail.String()}}
	m.c.out.addAlone(l.append(nil, capability(m.c.caps.Load()))) // with TLS, catgirl shows the end of a burst only when more comes
}

// pong acknowledges the messages before a PING.
func (m *mail) pong(text string) {
	id, err := parley.ParseMessageID(text)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil || id != m.pinged.mail || m.acking || id == 0 {
		return
	}
	was, now := m.acked, m.pinged
	m.acking = true
	m.acks.Go(func() {
		var err error
		if now.rooms > was.rooms {
			err = m.acknowledge(now.rooms, true)
		}
		if now.mail > now.rooms && err == nil {
			err = m.acknowledge(now.mail, false)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.pinged, m.acking = (progress{}), false; err == nil {
			m.acked = now
		}
		m.schedulePing()
	})
}

func (m *mail) acknowledge(upTo parley.MessageID, rooms bool) error {
	// The client has the messages, also if it ends the connection now.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(m.c.ctx), m.c.g.cfg.CommandTimeout)
	defer cancel()
	// An acknowledgement needs no session, because repeating it changes nothing.
	r := parley.Request{Command: parley.Ack{User: m.c.nick, UpTo: upTo, Rooms: rooms}}
	return transport.Retry(ctx, func() error {
		_, err := parley.Do(ctx, m.c.login.Load().svc, r)
		return err
	})
}

// waitShown waits until the client has a message, but not for long: the watch may have left it
// out.
func (m *mail) waitShown(id parley.MessageID) {
	const longest = 500 * time.Millisecond
	timeout := time.NewTimer(longest)
	defer timeout.Stop()
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.shown < id && !m.ended {
		if m.moved == nil {
			m.moved = make(chan struct{})
		}
		moved := m.moved
		m.mu.Unlock()
		over := false
		select {
		case <-moved:
		case <-timeout.C:
			over = true
		case <-m.c.ctx.Done():
			over = true
		}
		m.mu.Lock()
		if over {
			return
		}
	}
}
