package rpc

import (
	"context"
	"strings"

	"github.com/parley-chat/parley/api/helloworld"
	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/evict"
)

// listenCursor records how far Listen has delivered a user's mailbox, so that the next call does not repeat
// messages whose acknowledgement is still pending.
type listenCursor struct {
	lock chan struct{}    // a mutex that a waiting call can give up on; full while it is held
	sent parley.MessageID // the last message returned
}

// maxCursors limits for how many users the gateway remembers the position of Listen.
const maxCursors = 4096

// Listen returns unread messages, and acknowledges them once gRPC has accepted the response for
// sending. helloworld.Chat has no acknowledgements, so a client that crashes at that moment loses them.
func (l *legacy) Listen(ctx context.Context, in *helloworld.User) (*helloworld.Response, error) {
	user := in.GetName()
	if user == "" {
		return &helloworld.Response{}, nil
	}
	r, err := l.g.get(ctx, parley.Inbox{User: user, Limit: -1})
	if err != nil && r.Code == parley.CodeOK {
		return nil, err
	}
	if err != nil || r.Unread == 0 { // an unknown user has no mail
		return &helloworld.Response{}, nil
	}
	b := l.cursor(r.Incarnation)
	select {
	case b.lock <- struct{}{}:
	case <-ctx.Done():
		return nil, failure(ctx, ctx.Err())
	}
	text, last, err := l.unread(ctx, user, max(parley.MessageID(r.Incarnation), b.sent))
	if err != nil {
		<-b.lock
		return nil, err
	}
	callOf(ctx).after = func(ctx context.Context, responded bool) {
		defer func() { <-b.lock }()
		if responded {
			b.sent = last
			l.acknowledge(ctx, user, last)
		}
	}
	return &helloworld.Response{Message: text}, nil
}

// unread formats the user's messages with IDs above after, and returns the ID of the last one. It
// takes as many messages as fit into a response, but at least one if there is any.
func (l *legacy) unread(ctx context.Context, user string, after parley.MessageID) (string, parley.MessageID, error) {
	const before, behind = "Message: ", "\n\n"
	var text strings.Builder
	for {
		r, err := l.g.get(ctx, parley.Inbox{User: user, After: after})
		if err != nil && r.Code == parley.CodeOK {
			return "", after, err
		}
		for _, m := range r.Messages {
			if text.Len() > 0 && text.Len()+len(before)+len(m.Body)+len(behind) > l.maxText() {
				return text.String(), after, nil
			}
			text.WriteString(before)
			text.WriteString(strings.ToValidUTF8(m.Body, "\uFFFD"))
			text.WriteString(behind)
			after = m.ID
		}
		if !r.More || len(r.Messages) == 0 { // also if the user was deleted meanwhile
			return text.String(), after, nil
		}
	}
}

// acknowledge removes delivered messages from the mailbox. If that fails, the acknowledgement of the
// next messages covers them.
func (l *legacy) acknowledge(ctx context.Context, user string, upTo parley.MessageID) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.g.cfg.CommandTimeout)
	defer cancel()
	// If the user was deleted, there is nothing to acknowledge.
	cmd := parley.Ack{User: user, UpTo: upTo}
	if _, err := callOf(ctx).caller.sessions.forCommand(cmd).Do(ctx, cmd); err != nil {
		l.g.log.Debug("cannot acknowledge mail", "user", user, "up_to", upTo, "error", err)
	}
}

// cursor returns a user's Listen position, creating it if necessary. At the limit it evicts an idle one;
// messages of that user whose acknowledgement failed can then be delivered again.
func (l *legacy) cursor(id parley.Incarnation) *listenCursor {
	l.mu.Lock()
	defer l.mu.Unlock()
	if b := l.cursors[id]; b != nil {
		return b
	}
	isIdle := func(b *listenCursor) bool { return len(b.lock) == 0 }
	l.cursors = evict.RandomFunc(l.cursors, maxCursors, isIdle)
	b := &listenCursor{lock: make(chan struct{}, 1)}
	l.cursors[id] = b
	return b
}
