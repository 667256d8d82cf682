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

// mailWatcher shows the messages of a user, and what is said in the user's rooms. It watches the
// mailbox, and resumes the watch after an interruption, so that the client does not notice a
// change of leader.
//
// A PING with the ID of the last message follows the messages. The PONG of the client says that
// it has them. Then the gateway acknowledges them, and the next client of the user does not get
// them again. What the client was left to ask for is not acknowledged until it has asked.
//
// It has no goroutine while there are no messages.
type mailWatcher struct {
	c           *conn
	watched     transport.Resumption // used by the watch only
	backlogEnd  parley.MessageID     // messages up to this one are from before the connection
	skipBacklog bool                 // the client asks for the history of rooms by itself

	// sending is held while the client sends a message, or gets another login. So the watch knows
	// whether a message of the user comes from this client.
	sending sync.Mutex
	sent    []sentMessage // messages of this client that the watch has not shown

	mu           sync.Mutex
	readTo       map[string]parley.MessageID // what the user has read elsewhere, by conversation
	firstSkipped map[string]parley.MessageID // by room: the first message that was left out, until the client asks
	lastQueued   parley.MessageID            // the last message that was queued
	advanced     chan struct{}               // closed when shown changes; nil: nobody waits
	pinged       progress                    // of the PING that has no PONG yet; zero: none
	acked        progress
	timer        *time.Timer // of the next PING; nil: none
	pingLimit    tokenBucket
	acking       bool // the PONG has come
	ended        bool
	acks         sync.WaitGroup
}

// sentMessage is a message that this client has sent.
type sentMessage struct {
	id     parley.MessageID
	label  string
	echoed bool // the client has got its echo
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
func (m *mailWatcher) start() {
	go m.watch(m.c.ctx)
}

// stop ends the context of the connection, and waits for a pending acknowledgement.
func (m *mailWatcher) stop() {
	m.mu.Lock()
	m.ended = true
	if m.timer != nil {
		m.timer.Stop()
	}
	m.mu.Unlock()
	m.c.cancel(nil)
	m.acks.Wait()
}

func (m *mailWatcher) watch(ctx context.Context) {
	login := m.c.login.Load()
	m.c.g.watches.Subscribe(ctx, login.svc, m.c.nick, m.watched.After, func(msg parley.Message, err error) bool {
		if err == nil {
			err = m.deliver(ctx, &msg)
		}
		if err != nil {
			go m.resume(ctx, login, err) // the watch ends when this function has returned
		}
		return err == nil
	}, m.c.out.flush)
}

// resume resumes the watch after err, if that is possible. If not, the connection ends.
func (m *mailWatcher) resume(ctx context.Context, login *login, err error) {
	if m.watched.Resume(ctx, err) || m.hasNewLogin(login) {
		m.watch(ctx)
	} else if ctx.Err() == nil {
		m.c.cancel(quitError(err.Error()))
	}
}

// hasNewLogin returns whether REGISTER has replaced a login.
func (m *mailWatcher) hasNewLogin(old *login) bool {
	m.sending.Lock()
	defer m.sending.Unlock()
	return m.c.login.Load() != old
}

// deliver queues a message as soon as there is space.
func (m *mailWatcher) deliver(ctx context.Context, msg *parley.Message) error {
	c := m.c
	if err := c.out.wait(ctx); err != nil {
		return err
	}
	from := fold(msg.From)
	own, mine := from == c.key, sentMessage{}
	if own {
		c.out.add(nil) // previous messages do not wait with find
		mine = m.takeSent(msg.ID)
	}
	if msg.ID > m.backlogEnd || !m.skipsBacklog(msg, own) {
		if strings.HasPrefix(msg.To, "#") {
			c.ensureJoined(msg.To, from, msg.ID <= m.backlogEnd)
		}
		switch {
		case c.wouldMisattribute(msg):
		case mine.id == 0 || msg.To == "": // somebody writes to oneself
			c.sendMessage(msg, msg.ID <= m.backlogEnd)
		case !mine.echoed && c.has(capEchoMessage):
			c.echo(msg, mine)
		}
	}
	m.watched.After = msg.ID
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastQueued = msg.ID
	if m.advanced != nil {
		close(m.advanced)
		m.advanced = nil
	}
	m.schedulePing()
	return nil
}

// skipsBacklog returns whether the client does not get a message from before its connection.
func (m *mailWatcher) skipsBacklog(msg *parley.Message, own bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := conversationOf(msg)
	switch {
	case msg.ID <= m.readTo[key]:
	case !m.skipBacklog || msg.To == "":
		return false
	case !own && !hiddenFromHistory(msg) && m.firstSkipped[key] == 0:
		m.firstSkipped[key] = msg.ID
	}
	return true
}

// historyRequested notes that the client has got the history of a conversation.
func (m *mailWatcher) historyRequested(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := fold(name)
	if _, known := m.readTo[key]; known && m.skipBacklog && strings.HasPrefix(key, "#") {
		m.readTo[key] = m.backlogEnd // the watch may not have come so far
	}
	if m.firstSkipped[key] != 0 {
		delete(m.firstSkipped, key)
		m.schedulePing()
	}
}

// progress is how far a client has the messages: those to its user, and those in rooms.
type progress struct{ mail, rooms parley.MessageID }

// progress returns what the answer to a PING would confirm. mu is held.
func (m *mailWatcher) progress() progress {
	p := progress{m.lastQueued, m.lastQueued}
	for _, first := range m.firstSkipped {
		p.rooms = min(p.rooms, first-1)
	}
	return p
}

// conversationOf returns the folded name of the room or the person that a message belongs to.
func conversationOf(msg *parley.Message) string { return fold(cmp.Or(msg.To, msg.From)) }

// takeSent returns what this client has sent under an ID. It waits if the client sends just now.
func (m *mailWatcher) takeSent(id parley.MessageID) (found sentMessage) {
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
func (m *mailWatcher) schedulePing() {
	if m.pinged.mail != 0 || m.timer != nil || m.ended || m.progress() == m.acked {
		return
	}
	m.c.g.mu.RLock()
	turn := time.Duration(m.c.g.conns) * time.Second / ackRate
	m.c.g.mu.RUnlock()
	turn += rand.N(turn/2 + 1) // jitter, because the members of a room get a message at the same time
	delay := max(ackDelay, turn, m.pingLimit.reserve(pingBurst, pingRate))
	m.timer = time.AfterFunc(delay, m.ping)
}

func (m *mailWatcher) ping() {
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
func (m *mailWatcher) pong(text string) {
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

func (m *mailWatcher) acknowledge(upTo parley.MessageID, rooms bool) error {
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

// waitQueued waits until the client has a message, but not for long: the watch may have left it
// out.
func (m *mailWatcher) waitQueued(id parley.MessageID) {
	const longest = 500 * time.Millisecond
	timeout := time.NewTimer(longest)
	defer timeout.Stop()
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.lastQueued < id && !m.ended {
		if m.advanced == nil {
			m.advanced = make(chan struct{})
		}
		moved := m.advanced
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
