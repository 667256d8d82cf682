package node

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// presence is who writes a message now. Each node remembers what its own clients have said, and
// asks the others. Nothing of it is in the log.
type presence struct {
	mu      sync.Mutex
	typing  map[string]map[string]time.Time // by conversation and folded name: until when
	updates int
}

const (
	typingTTL        = 6 * time.Second
	maxTypingUpdates = 10_000 // on a node; then it forgets all
	maxPresenceNames = 1000   // names in an answer
	presenceTimeout  = 300 * time.Millisecond
)

// presenceCall is what a node asks the others, and what they answer.
type presenceCall struct {
	Conversation string   `json:"conversation"` // see fsm.Audience
	Online       []string `json:"here,omitempty"`
	Typing       []string `json:"writing,omitempty"`
}

// handlePresence answers for this node.
func (n *Node) handlePresence(c presenceCall) presenceCall {
	return presenceCall{Online: n.hub.Present(fsm.MailboxesOf(c.Conversation), maxPresenceNames), Typing: n.presence.typingUsers(c.Conversation, time.Now())}
}

// set records that a user writes in a conversation, or no longer writes.
func (p *presence) set(conversation, user string, isTyping bool, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !isTyping {
		delete(p.typing[conversation], user)
		return
	}
	if p.updates++; p.typing == nil || p.updates > maxTypingUpdates {
		p.typing, p.updates = make(map[string]map[string]time.Time), 0
	}
	if p.typing[conversation] == nil {
		p.typing[conversation] = make(map[string]time.Time)
	}
	p.typing[conversation][user] = now.Add(typingTTL)
}

func (p *presence) typingUsers(conversation string, typingUsers time.Time) (users []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for user, until := range p.typing[conversation] {
		if until.After(typingUsers) {
			users = append(users, user)
		}
	}
	return users
}

// getPresence answers a query. A node that does not answer in time has no users.
func (n *Node) getPresence(ctx context.Context, q parley.Presence) (parley.Result, error) {
	conversation, user, refusal := n.fsm.Audience(q.Conversation, q.By)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	isTyping := q.Typing && n.fsm.MaySend(parley.MaySend{From: q.By, To: q.Conversation}).Code == parley.CodeOK
	n.presence.set(conversation, user, isTyping, time.Now())
	ask := presenceCall{Conversation: conversation}
	body, err := json.Marshal(ask)
	if err != nil {
		return parley.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, presenceTimeout)
	defer cancel()
	var answers sync.WaitGroup
	all := []presenceCall{n.handlePresence(ask)}
	var mu sync.Mutex
	for _, name := range serverNames(n.servers()) {
		if name == n.cfg.Name {
			continue
		}
		answers.Go(func() {
			var answer presenceCall
			b, err := n.cfg.Network.Peer(name).Call(ctx, callPresence, body)
			if err == nil && json.Unmarshal(b, &answer) == nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, answer)
			}
		})
	}
	answers.Wait()
	var online, typing []string
	for _, answer := range all {
		online, typing = append(online, answer.Online...), append(typing, answer.Typing...)
	}
	unique := func(keys []string) []string {
		slices.Sort(keys)
		keys = slices.Compact(keys)
		return n.fsm.DisplayNames(keys[:min(len(keys), maxPresenceNames)])
	}
	typing = slices.DeleteFunc(typing, func(key string) bool { return key == user })
	return parley.Result{Names: unique(online), Typing: unique(typing)}, nil
}
