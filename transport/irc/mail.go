package irc

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
)

// mailWatcher delivers a user's direct messages and room messages to one client, and the changes of
// its rooms (changes.go). It resumes its watch after an interruption, so that the client does not
// notice a change of leader.
//
// IRC has no acknowledgements, so the gateway follows messages with a PING that carries the ID of the
// last one. The PONG proves that the client has them. The gateway then acknowledges them to the
// cluster, and the user's next client does not get them again. A backlog that was left for the client
// to fetch as history stays unacknowledged until the client has fetched it.
//
// A mailWatcher has no goroutine while there are no messages.
type mailWatcher struct {
	c           *conn
	watched     transport.Resumption // used by the watch only
	backlogEnd  parley.MessageID     // messages up to this ID are the backlog from before the connection
	skipBacklog bool                 // the client fetches the backlog of rooms itself, as history

	// sending is held while the client sends a message or changes its login. The watch locks it to
	// learn reliably whether a message of the user was sent by this client.
	sending sync.Mutex
	sent    []sentMessage // this client's messages that have not come back through the watch yet

	mu           sync.Mutex                  // when both are needed, lock roster.mu first
	readTo       map[string]parley.MessageID // by conversation key: the user's read marker
	firstSkipped map[string]parley.MessageID // by conversation key: the first skipped message, until the client fetches it
	lastQueued   parley.MessageID            // the last message that the watch has handled
	passed       parley.MessageID            // the last message or event that the watch has handled
	advanced     chan struct{}               // closed when passed changes; nil if nobody waits
	held         []heldLine                  // lines of the roster that wait for the watch, oldest first
	collecting   bool                        // the lines about the user's own changes go to collected
	collected    []line                      // for the response to the current command
	pinged       progress                    // what the unanswered PING covers; zero if there is none
	acked        progress                    // what has been acknowledged to the cluster
	timer        *time.Timer                 // sends the next PING; nil if none is scheduled
	pingLimit    fair.TokenBucket            // rate limit for PINGs
	acking       bool                        // the PONG has arrived, and the acknowledgement is in flight
	marks        map[string]parley.Mark      // by conversation key: the read markers that markLater has yet to store
	markLimit    fair.TokenBucket            // rate limit for storing them
	alarm        urgentAlarm
	ended        bool
	acks         sync.WaitGroup
}

// sentMessage is a message that this client has sent.
type sentMessage struct {
	id     parley.MessageID
	label  string
	echoed bool // the watch must not echo it to the client
}

const (
	// A PING follows a message after ackDelay, or later if there are many clients. Each
	// acknowledgement is a Raft command, so a node aims for at most ackRate of them per second.
	ackDelay = 200 * time.Millisecond
	ackRate  = 200
)

// pingRate limits PINGs, because some clients count PONGs against their own rate limit for sending.
var pingRate = fair.Rate{Burst: 4, Every: 5 * time.Second}

// start starts the watch, and waits until it has begun or failed. begun is called as soon as no later
// change can be missed, and before anything is delivered.
func (m *mailWatcher) start(begun func()) {
	<-m.watch(parley.WithEvents(m.c.ctx), begun)
	m.checkUrgent()
}

// stop cancels the connection's context, and waits for pending acknowledgements and read markers.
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

// watch subscribes. The channel is closed when begun has returned, or the subscription has failed.
func (m *mailWatcher) watch(ctx context.Context, begun func()) <-chan struct{} {
	login := m.c.login.Load()
	started := make(chan struct{})
	var first sync.Once // the first message, pause or error tells whether the subscription has begun
	settle := func(err error) {
		first.Do(func() {
			defer close(started)
			if err == nil {
				begun()
			}
		})
	}
	m.c.g.watches.Subscribe(ctx, login.svc, m.c.nick, m.watched.After, func(msg parley.Message, err error) bool {
		settle(err)
		switch {
		case err != nil:
		case msg.Event != nil:
			err = m.deliverEvent(ctx, msg)
		default:
			err = m.deliver(ctx, &msg)
		}
		if err != nil {
			go m.resume(ctx, login, err) // the watch ends when this function has returned
		}
		return err == nil
	}, func() {
		settle(nil)
		m.c.out.flush()
	})
	return started
}

// resume restarts the watch after err if possible, and otherwise closes the connection.
func (m *mailWatcher) resume(ctx context.Context, login *login, err error) {
	if m.watched.Resume(ctx, err) || m.hasNewLogin(login) {
		m.watch(parley.WithResumed(parley.WithEvents(m.c.ctx)), func() {})
	} else if ctx.Err() == nil {
		m.c.cancel(quitError(err.Error()))
	}
}

// hasNewLogin reports whether REGISTER or SASL has replaced the login old.
func (m *mailWatcher) hasNewLogin(old *login) bool {
	m.sending.Lock()
	defer m.sending.Unlock()
	return m.c.login.Load() != old
}

// deliver queues a message from the watch for the client. It blocks while the outbox is full.
func (m *mailWatcher) deliver(ctx context.Context, msg *parley.Message) error {
	c := m.c
	if err := c.out.wait(ctx); err != nil {
		return err
	}
	from := fold(msg.From)
	own := from == c.key
	var mine sentMessage
	if own {
		c.out.add(nil) // start writing earlier messages, because takeSent can block
		mine = m.takeSent(msg.ID)
	}
	if msg.ID > m.backlogEnd || !m.skipsBacklog(msg, own) {
		if strings.HasPrefix(msg.To, "#") {
			c.ensureJoined(msg.To, from, msg.ID <= m.backlogEnd)
		}
		switch {
		case c.wouldMisattribute(msg):
		case mine.id == 0 || msg.To == "": // not from this client, or the user wrote to themselves
			c.sendMessage(msg, msg.ID <= m.backlogEnd)
		case !mine.echoed && c.has(capEchoMessage):
			c.echo(msg, mine)
		}
	}
	m.watched.After = msg.ID
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastQueued = msg.ID
	m.pass(msg.ID)
	m.schedulePing()
	return nil
}

// pass records that the watch has handled the message or event id, and queues the lines that were held
// for it. The caller holds mu.
func (m *mailWatcher) pass(id parley.MessageID) {
	m.passed = id
	m.release(id)
	if m.advanced != nil {
		close(m.advanced)
		m.advanced = nil
	}
}

// skipsBacklog reports whether a backlog message is withheld from the client, because the user has
// read it or because the client will fetch it as history. It records the latter case.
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

// historyRequested records that the client has fetched the history of a conversation, so that its
// skipped backlog can be acknowledged.
func (m *mailWatcher) historyRequested(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := fold(name)
	if _, known := m.readTo[key]; known && m.skipBacklog && strings.HasPrefix(key, "#") {
		m.readTo[key] = m.backlogEnd // the watch may not have reached the end of the backlog yet
	}
	if m.firstSkipped[key] != 0 {
		delete(m.firstSkipped, key)
		m.schedulePing()
	}
}

// progress is a pair of high-water marks: up to which ID a client has its direct messages, and its
// room messages.
type progress struct{ mail, rooms parley.MessageID }

// progress returns what a PONG would prove if a PING were sent now. The caller holds mu.
func (m *mailWatcher) progress() progress {
	p := progress{m.lastQueued, m.lastQueued}
	for _, first := range m.firstSkipped {
		p.rooms = min(p.rooms, first-1)
	}
	return p
}

// conversationOf returns the key of the room or user whose conversation a message belongs to.
func conversationOf(msg *parley.Message) string { return fold(cmp.Or(msg.To, msg.From)) }

// takeSent returns the record of the message id if this client sent it, and drops the records up to
// it. It waits for a send in progress, whose ID is not known yet.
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

// schedulePing schedules a PING if there is something to acknowledge and no PING is pending. The
// caller holds mu.
func (m *mailWatcher) schedulePing() {
	if m.pinged.mail != 0 || m.timer != nil || m.ended || m.progress() == m.acked {
		return
	}
	spread := time.Duration(m.c.g.open.Load()) * time.Second / ackRate
	spread += rand.N(spread/2 + 1) // jitter, because the members of a room get a message at the same time
	delay := max(ackDelay, spread, m.pingLimit.Reserve(time.Now(), pingRate))
	m.timer = time.AfterFunc(delay, m.ping)
}

func (m *mailWatcher) ping() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.timer = nil
	if m.ended {
		return
	}
	m.pinged = m.progress()
	l := line{command: "PING", params: []string{m.pinged.mail.String()}}
	// The PING gets its own write: over TLS, the client catgirl shows the end of a burst only when
	// more data arrives.
	m.c.out.addAlone(l.append(nil, capability(m.c.caps.Load())))
}

// pong handles a PONG. If it answers the pending PING, the messages before that are acknowledged.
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
		m.pinged = progress{}
		m.acking = false
		if err == nil {
			m.acked = now
		}
		m.schedulePing()
	})
}

func (m *mailWatcher) acknowledge(upTo parley.MessageID, rooms bool) error {
	return m.report(parley.Ack{User: m.c.nick, UpTo: upTo, Rooms: rooms})
}

// report tells the cluster what the client has received or read, even if the client disconnects now.
// cmd must be idempotent, because it has no session.
func (m *mailWatcher) report(cmd parley.Command) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(m.c.ctx), m.c.g.cfg.CommandTimeout)
	defer cancel()
	r := parley.Request{Command: cmd}
	return transport.Retry(ctx, func() error {
		_, err := parley.Do(ctx, m.c.login.Load().svc, r)
		return err
	})
}

// waitQueued waits until the watch has handled the message id. It gives up after half a second,
// because the watch may never yield that message.
func (m *mailWatcher) waitQueued(id parley.MessageID) { m.waitPassed(id, 500*time.Millisecond) }

// waitPassed waits until the watch has handled the message or event id, or for the longest time.
func (m *mailWatcher) waitPassed(id parley.MessageID, longest time.Duration) {
	timeout := time.NewTimer(longest)
	defer timeout.Stop()
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.passed < id && !m.ended {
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
