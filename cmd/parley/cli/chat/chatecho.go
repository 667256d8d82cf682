package chat

import (
	"context"
	"sync"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/name"
)

// echoFilter recognizes the messages that were typed at this terminal when a room delivers them back to
// their sender. They are already on the screen, unlike those from the user's other devices. It is safe for
// concurrent use.
type echoFilter struct {
	mu    sync.Mutex // held during a send, because the echo can arrive before the answer that has its ID
	typed map[parley.MessageID]bool
}

// send sends a message to a room and expects its echo. If send fails and the message is delivered all the
// same, the echo is not filtered, so the user learns of that.
func (f *echoFilter) send(ctx context.Context, session cli.Session, message parley.Send) (parley.Result, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	sent, err := session.Do(ctx, message)
	if err != nil {
		return sent, err
	}
	if f.typed == nil {
		f.typed = make(map[parley.MessageID]bool)
	}
	f.typed[sent.Message] = true
	return sent, nil
}

// take reports whether a message that user has received is an expected echo, and then forgets it.
func (f *echoFilter) take(m parley.Message, user string) bool {
	if !name.Same(m.From, user) { // the messages of others need not wait for a send
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	isEcho := f.typed[m.ID]
	delete(f.typed, m.ID)
	return isEcho
}
