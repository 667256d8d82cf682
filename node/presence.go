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

// presence tracks which of this node's clients are typing. It is never written to the log: a query
// collects it from the memory of all nodes.
type presence struct {
	mu      sync.Mutex
	typing  map[string]map[string]time.Time // conversation → case-folded user name → expiry
	updates int                             // how often typing was set since it was last cleared
}

const (
	typingTTL        = 6 * time.Second        // how long a user counts as typing after saying so
	maxTypingUpdates = 10_000                 // after this many, all typing state is dropped to bound its memory
	maxPresenceNames = 1000                   // the most online or typing users in one result
	presenceTimeout  = 300 * time.Millisecond // how long a query waits for the other nodes
)

// presenceCall is both the request for a conversation's presence on another node, and the response.
type presenceCall struct {
	Conversation string   `json:"conversation"`     // the key that fsm.FSM.Audience returns
	Typist       string   `json:"typist,omitempty"` // in a request: the key of a user who is typing there
	Online       []string `json:"online,omitempty"`
	Typing       []string `json:"typing,omitempty"`
}

// handlePresence returns which of this node's own clients are online or typing in a conversation.
// It also tells their watches about a typist.
func (n *Node) handlePresence(c presenceCall) presenceCall {
	if c.Typist != "" {
		n.hub.Typing(n.fsm, c.Conversation, c.Typist)
	}
	return presenceCall{
		Online: n.hub.Present(fsm.MailboxesOf(c.Conversation), maxPresenceNames),
		Typing: n.presence.typingUsers(c.Conversation, time.Now()),
	}
}

// set records that a user has started or stopped typing in a conversation.
func (p *presence) set(conversation, user string, isTyping bool, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !isTyping {
		delete(p.typing[conversation], user)
		return
	}
	p.updates++
	if p.typing == nil || p.updates > maxTypingUpdates {
		p.typing = make(map[string]map[string]time.Time)
		p.updates = 0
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

// getPresence answers a [parley.Presence] query by merging the answers of all nodes. The users of a
// node that does not answer in time appear to be offline.
func (n *Node) getPresence(ctx context.Context, q parley.Presence) (parley.Result, error) {
	conversation, user, refusal := n.fsm.Audience(q.Conversation, q.By)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	isTyping := q.Typing && n.fsm.MaySend(parley.MaySend{From: q.By, To: q.Conversation}).Code == parley.CodeOK
	n.presence.set(conversation, user, isTyping, time.Now())
	ask := presenceCall{Conversation: conversation}
	if isTyping {
		ask.Typist = user
	}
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
		online = append(online, answer.Online...)
		typing = append(typing, answer.Typing...)
	}
	unique := func(keys []string) []string {
		slices.Sort(keys)
		keys = slices.Compact(keys)
		return n.fsm.DisplayNames(keys[:min(len(keys), maxPresenceNames)])
	}
	typing = slices.DeleteFunc(typing, func(key string) bool { return key == user })
	return parley.Result{Names: unique(online), Typing: unique(typing)}, nil
}
