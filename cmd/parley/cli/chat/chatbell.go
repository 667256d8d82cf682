package chat

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// bellCooldown is the least time between two rings of a bell. It makes one ring of a flood, or of
// the messages that arrive together after an outage.
const bellCooldown = 10 * time.Second

// bell is a terminal's bell with a rate limit. It is safe for concurrent use.
type bell struct {
	mu       sync.Mutex
	lastRing time.Time
}

// ring rings the bell, unless it has rung within bellCooldown.
func (b *bell) ring(terminal io.Writer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.lastRing) < bellCooldown {
		return
	}
	b.lastRing = time.Now()
	_, _ = io.WriteString(terminal, "\a") // a broken terminal ends the chat when it is read
}

// isAddressedTo reports whether a message of somebody else is a direct message or mentions user. It
// relies on the mentions that the cluster has found, never on the text. An edit counts only if it adds
// the mention or a firing alert. Urgent messages do not count: they raise an alarm instead.
func isAddressedTo(m parley.Message, user string) bool {
	a := m.Attributes
	if a.Urgent() || name.Same(m.From, user) {
		return false
	}
	mentions := a.Get(parley.AttrAddedMentions)
	if a.IsText() || a.Get(parley.AttrAgain) != "" {
		if !name.IsRoom(m.To) {
			return true
		}
		mentions = a.Get(parley.AttrMentions)
	}
	return includesUser(mentions, user)
}

// mentionsUser reports whether a message of somebody else mentions user.
func mentionsUser(m parley.Message, user string) bool {
	return !name.Same(m.From, user) && includesUser(m.Attributes.Get(parley.AttrMentions), user)
}

// includesUser reports whether a list of mentions includes user. Unlike Attributes.Mentions, which needs
// the display name, it accepts the name as it was typed.
func includesUser(mentions, user string) bool {
	return slices.ContainsFunc(strings.Fields(mentions), func(mentioned string) bool {
		return mentioned == parley.Everybody || name.Same(mentioned, user)
	})
}

// profileTimeout is how long the bell waits for the user's profile. Later messages wait with it, and
// without a limit the client would retry for as long as the cluster has no quorum.
const profileTimeout = 2 * time.Second

// mutedConversations caches which conversations a user has muted. It is not safe for concurrent use.
type mutedConversations struct {
	service parley.Service
	user    string
	profile *parley.Profile // nil if it must be read
}

// noteEvent invalidates the cache if the event may have changed the user's profile.
func (c *mutedConversations) noteEvent(e *parley.Event) {
	if e.Kind == parley.EventProfile || e.Kind == parley.EventResync {
		c.profile = nil
	}
}

// has reports whether the conversation with this display name is muted. If the profile cannot be read,
// it reports false: a needless ring does less harm than a missed one.
func (c *mutedConversations) has(ctx context.Context, conversation string) bool {
	if c.profile == nil {
		ctx, cancel := context.WithTimeout(ctx, profileTimeout)
		defer cancel()
		r, err := parley.Ask(ctx, c.service, parley.GetProfile{User: c.user})
		if err != nil {
			return false
		}
		c.profile = r.Profile
	}
	return c.profile.Items[parley.ItemMuted+conversation] != ""
}
