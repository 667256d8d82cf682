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
	writing map[string]map[string]time.Time // by conversation and folded name: until when
	count   int
}

const (
	writingFor   = 6 * time.Second
	maxWriting   = 10_000 // on a node; then it forgets all
	maxPresent   = 1000   // names in an answer
	presenceTime = 300 * time.Millisecond
)

// presenceCall is what a node asks the others, and what they answer.
type presenceCall struct {
	Conversation string   `json:"conversation"` // see fsm.Audience
	Here         []string `json:"here,omitempty"`
	Writing      []string `json:"writing,omitempty"`
}

// handlePresence answers for this node.
func (n *Node) handlePresence(c presenceCall) presenceCall {
	return presenceCall{Here: n.hub.Present(fsm.MailboxesOf(c.Conversation), maxPresent), Writing: n.presence.now(c.Conversation, time.Now())}
}

// set records that a user writes in a conversation, or no longer writes.
func (p *presence) set(conversation, user string, writes bool, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !writes {
		delete(p.writing[conversation], user)
		return
	}
	if p.count++; p.writing == nil || p.count > maxWriting {
		p.writing, p.count = make(map[string]map[string]time.Time), 0
	}
	if p.writing[conversation] == nil {
		p.writing[conversation] = make(map[string]time.Time)
	}
	p.writing[conversation][user] = now.Add(writingFor)
}

func (p *presence) now(conversation string, now time.Time) (users []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for user, until := range p.writing[conversation] {
		if until.After(now) {
			users = append(users, user)
		}
	}
	return users
}

// whoIsHere answers a query. A node that does not answer in time has no users.
func (n *Node) whoIsHere(ctx context.Context, q parley.Presence) (parley.Result, error) {
	conversation, user, refusal := n.fsm.Audience(q.Conversation, q.By)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	writes := q.Typing && n.fsm.MaySend(parley.MaySend{From: q.By, To: q.Conversation}).Code == parley.CodeOK
	n.presence.set(conversation, user, writes, time.Now())
	ask := presenceCall{Conversation: conversation}
	body, err := json.Marshal(ask)
	if err != nil {
		return parley.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, presenceTime)
	defer cancel()
	var answers sync.WaitGroup
	all := []presenceCall{n.handlePresence(ask)}
	var mu sync.Mutex
	for _, name := range names(n.servers()) {
		if name == n.cfg.Name {
			continue
		}
		answers.Go(func() {
			var said presenceCall
			b, err := n.cfg.Network.Peer(name).Call(ctx, callPresence, body)
			if err == nil && json.Unmarshal(b, &said) == nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, said)
			}
		})
	}
	answers.Wait()
	var here, writing []string
	for _, said := range all {
		here, writing = append(here, said.Here...), append(writing, said.Writing...)
	}
	unique := func(keys []string) []string {
		slices.Sort(keys)
		keys = slices.Compact(keys)
		return n.fsm.DisplayNames(keys[:min(len(keys), maxPresent)])
	}
	writing = slices.DeleteFunc(writing, func(key string) bool { return key == user })
	return parley.Result{Names: unique(here), Typing: unique(writing)}, nil
}
