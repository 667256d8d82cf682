package classic

import (
	"context"
	"sync"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// mailWatcher delivers the messages of the connected user. It resumes its watch after an interruption,
// so that the client does not notice a change of leader.
//
// It has no goroutine while there is no mail.
type mailWatcher struct {
	c           *conn
	user        string // in the client's spelling
	svc         parley.Service
	session     *parley.Session // for commands of this user; conn's own if there was no login
	incarnation parley.Incarnation
	target      parley.MessageID     // the last message that was unread at the connect; the "ok" follows it
	watched     transport.Resumption // up to the last message queued; used by the watch only

	stop     context.CancelFunc
	answer   sync.Once     // decides once whether connect is answered with "ok"
	caughtUp chan struct{} // closed when the answer has been queued
	ended    chan struct{} // closed when the watch has ended for good
	err      error         // why it has ended; set before ended is closed
}

// startMail starts to queue the mail of a user, except for messages that this connection
// got earlier. r is the answer to a query for the user's inbox.
func startMail(ctx context.Context, c *conn, user string, svc parley.Service, r parley.Result) *mailWatcher {
	ctx, cancel := context.WithCancel(ctx)
	m := &mailWatcher{
		c: c, user: user, svc: svc, session: c.session, incarnation: r.Incarnation, target: r.Last,
		stop: cancel, caughtUp: make(chan struct{}), ended: make(chan struct{}),
	}
	if svc != c.svc {
		m.session = parley.NewSession(svc)
	}
	m.watched.After = parley.MessageID(r.Incarnation) // from the start: a later ID would repeat mail that was read elsewhere
	if r.Unread == 0 {
		m.watched.After = r.Last
	}
	go m.watch(ctx)
	return m
}

// watch watches the mailbox until ctx ends, the user is deleted, or the login ends.
func (m *mailWatcher) watch(ctx context.Context) {
	if max(m.watched.After, m.c.queued[m.incarnation]) >= m.target {
		if err := m.answerConnect(ctx); err != nil {
			m.resume(ctx, err)
			return
		}
	}
	m.c.g.watches.Subscribe(ctx, m.svc, m.user, m.watched.After, func(msg parley.Message, err error) bool {
		if err == nil {
			err = m.deliver(ctx, &msg)
		}
		if err != nil {
			go m.resume(ctx, err) // the watch ends when this function has returned
		}
		return err == nil
	}, nil)
}

// resume restarts the watch after err if possible, and otherwise ends the mailWatcher.
func (m *mailWatcher) resume(ctx context.Context, err error) {
	if m.watched.Resume(ctx, err) {
		m.watch(ctx)
		return
	}
	code := parley.CodeOf(err)
	if ctx.Err() == nil && code != parley.CodeNoSuchUser && code != parley.CodeUnauthenticated {
		m.c.g.log.Warn("cannot watch a mailbox, closing the connection", "user", m.user, "error", err)
		m.c.nc.Close()
	}
	m.err = err
	m.stop()
	close(m.ended)
}

// deliver queues a message from the watch, and the answer to connect once the unread mail is through.
func (m *mailWatcher) deliver(ctx context.Context, msg *parley.Message) error {
	// Skip room messages, which classic clients do not know, and those that this connection already got.
	if msg.To != "" || msg.ID <= m.c.queued[m.incarnation] {
		m.watched.After = msg.ID
		if msg.ID >= m.target {
			return m.answerConnect(ctx)
		}
		return nil
	}
	if msg.ID > m.target { // another connection has acknowledged the messages before this one
		if err := m.answerConnect(ctx); err != nil {
			return err
		}
	}
	text := msg.Attributes.NameFile(msg.Body)
	if msg.Attributes.Kind() == parley.KindEdit && text != "" {
		text = "(correction) " + text
	}
	frames := wire.AppendClassicText(nil, frameText, text)
	end := &mark{svc: m.svc, user: m.user, id: msg.ID, incarnation: m.incarnation, answersBefore: m.c.answers.Load()}
	if err := m.c.out.add(ctx, frames, end); err != nil {
		return err
	}
	m.c.g.metrics.pushed.Inc()
	m.watched.After = msg.ID
	if msg.ID >= m.target {
		return m.answerConnect(ctx)
	}
	return nil
}

// answerConnect queues the "ok" for the connect command. Only the first call has an effect.
func (m *mailWatcher) answerConnect(ctx context.Context) (err error) {
	m.answer.Do(func() {
		if err = m.c.reply(ctx, answerOK); err == nil {
			close(m.caughtUp)
		}
	})
	return err
}

// cancelAnswer prevents the "ok" for the connect command. It returns false if that is already queued.
func (m *mailWatcher) cancelAnswer() bool {
	m.answer.Do(func() {})
	select {
	case <-m.caughtUp:
		return false
	default:
		return true
	}
}
