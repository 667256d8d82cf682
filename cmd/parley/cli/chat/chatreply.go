package chat

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/markup"
	"github.com/parley-chat/parley/internal/name"
)

const (
	maxRecent  = 1000 // messages that a chat remembers for replies
	maxExcerpt = 60   // characters of a message that are quoted
)

// shownMessage is what a chat remembers of a message that it has shown.
type shownMessage struct {
	id           parley.MessageID
	conversation string
	from         string
	sender       string // from as it was shown, with the room and a bot's name
	excerpt      string // the beginning of the latest text, safe to print
	shownAt      time.Time
	deletedAt    time.Time // when its deletion was shown, or zero
}

// quote returns the sender and the beginning of the text, safe to print.
func (m shownMessage) quote() string { return m.sender + ": " + m.excerpt }

// stoodAt reports whether the message had been shown at a time, and its deletion had not.
func (m shownMessage) stoodAt(t time.Time) bool {
	return !m.shownAt.After(t) && (m.deletedAt.IsZero() || m.deletedAt.After(t))
}

// excerptOf returns the beginning of a message's text on one line, safe to print.
func excerptOf(m parley.Message) string {
	text := strings.Join(strings.Fields(markup.Plain(&m)), " ")
	excerpt := fmt.Sprintf("%.*s", maxExcerpt, text)
	if len(excerpt) < len(text) {
		excerpt += "…"
	}
	return cli.Escape(excerpt)
}

// recentMessages holds the last maxRecent texts that a chat has shown, in the order of the screen. A
// reply is chosen from them, because the cluster's history may have messages that the user has not
// seen. It is safe for concurrent use.
type recentMessages struct {
	mu       sync.Mutex
	messages []shownMessage
}

// add records that a message is being shown. An edit or a redaction updates the message that it refers to.
func (r *recentMessages) add(m parley.Message, conversation string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m.Attributes.IsText() && !m.Attributes.IsSystem() {
		r.messages = append(r.messages, shownMessage{
			id: m.ID, conversation: conversation, from: m.From,
			sender: cli.FormatSender(m), excerpt: excerptOf(m), shownAt: time.Now(),
		})
		r.messages = r.messages[max(0, len(r.messages)-maxRecent):]
		return
	}
	id, _ := parley.ParseMessageID(m.Attributes.Get(parley.AttrRe))
	for i := range r.messages {
		original := &r.messages[i]
		if original.id != id || !name.Same(original.conversation, conversation) {
			continue
		}
		switch m.Attributes.Kind() {
		case parley.KindEdit:
			original.excerpt = excerptOf(m)
		case parley.KindRedaction:
			original.excerpt, original.deletedAt = "(deleted)", time.Now()
		}
	}
}

// last returns the message of a conversation that was shown last among those that match.
func (r *recentMessages) last(conversation string, match func(shownMessage) bool) (shownMessage, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range slices.Backward(r.messages) {
		if match(m) && name.Same(m.conversation, conversation) {
			return m, true
		}
	}
	return shownMessage{}, false
}

// noteEvent forgets the messages of a room that was deleted, because a new room may take its name.
func (r *recentMessages) noteEvent(e *parley.Event) {
	if e.Kind != parley.EventRoomDeleted {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = slices.DeleteFunc(r.messages, func(m shownMessage) bool { return name.Same(m.conversation, e.Conversation) })
}

// clear forgets all messages.
func (r *recentMessages) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = nil
}

// conversationOf returns the room of a message or, for a direct message, the other user.
func conversationOf(m parley.Message, user string) string {
	if name.IsRoom(m.To) || m.To != "" && name.Same(m.From, user) {
		return m.To
	}
	return m.From
}

// showMessage shows a message that user can then reply to. If it is a reply itself, a note before it
// quotes the original.
func (c *chat) showMessage(m parley.Message, user string) error {
	conversation := conversationOf(m, user)
	id, err := parley.ParseMessageID(m.Attributes.Get(parley.AttrRe))
	if err == nil && m.Attributes.IsText() {
		quote := "an earlier message"
		if original, ok := c.recent.last(conversation, func(s shownMessage) bool { return s.id == id }); ok {
			quote = original.quote()
		}
		c.screen.note("in reply to " + quote)
	}
	c.recent.add(m, conversation)
	return c.screen.message(m)
}

// replyTarget returns the message that the current line replies to: the last one in the open
// conversation by author or, if that is "", by anybody but the user. It considers the screen as it
// was when the line began, so that a message that arrives during the typing cannot take its place.
func (c *chat) replyTarget(author string) (shownMessage, bool) {
	user, began := c.currentUser(), c.screen.lineBegan()
	return c.recent.last(c.conversation, func(m shownMessage) bool {
		if author != "" {
			return m.stoodAt(began) && name.Same(m.from, author)
		}
		return m.stoodAt(began) && !name.Same(m.from, user)
	})
}

// previewReply shows the target of a reply as soon as typed is "/reply " or "/reply @USER ". So the user
// notices before sending if a message has slipped in just before the first key.
func (c *chat) previewReply(typed string) {
	args, isReply := strings.CutPrefix(typed, "/reply ")
	if !isReply || c.conversation == "" || !strings.HasSuffix(typed, " ") {
		return
	}
	author, text := cutAuthor(args)
	if text != "" {
		return
	}
	target, ok := c.replyTarget(author)
	previewed, _ := c.replyTarget("")
	if ok && (author == "" || target.id != previewed.id) {
		c.screen.note("replying to " + target.quote())
	}
}

// reply sends a text to the open conversation, as a reply to the message that replyTarget chooses.
func (c *chat) reply(ctx context.Context, author, text string) (answer string, err error) {
	target, ok := c.replyTarget(author)
	if !ok {
		return "", parley.Errorf(parley.CodeBadRequest,
			"no message of %s in %s has been shown, so nothing was sent: history shows earlier ones",
			cmp.Or(author, "somebody else"), c.conversation)
	}
	err = c.send(ctx, c.conversation, text, map[string]string{parley.AttrRe: target.id.String()})
	return "ok: replied to " + target.quote(), err
}
