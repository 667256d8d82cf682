package node

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
)

const (
	maxPresenceNames = 1000                   // the most online users in one result
	presenceTimeout  = 300 * time.Millisecond // how long a query waits for the other nodes, on a LAN
)

// presenceCall is both the request for a conversation's presence on another node, and the response.
type presenceCall struct {
	Conversation string   `json:"conversation"`     // the key that fsm.FSM.Audience returns
	Typist       string   `json:"typist,omitempty"` // in a request: the key of a user who is typing there
	Active       string   `json:"active,omitempty"` // in a request: the key of a user who has just used a client
	Online       []string `json:"online,omitempty"`
}

// handlePresence returns which of this node's own clients are online in a conversation.
// It also tells their watches about a typist, and remembers who is active.
func (n *Node) handlePresence(c presenceCall) presenceCall {
	if c.Active != "" {
		n.fsm.NoteActive(c.Active)
	}
	if c.Typist != "" {
		n.hub.Typing(n.fsm, c.Conversation, c.Typist)
	}
	return presenceCall{Online: n.hub.Present(fsm.MailboxesOf(c.Conversation), maxPresenceNames)}
}

// getPresence answers a [parley.Presence] query by merging the answers of all nodes. The users of a
// node that does not answer in time appear to be offline.
func (n *Node) getPresence(ctx context.Context, q parley.Presence) (parley.Result, error) {
	conversation, user, refusal := n.fsm.Audience(q.Conversation, q.By)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	ask := presenceCall{Conversation: conversation}
	if q.Typing && n.fsm.MaySend(parley.MaySend{From: q.By, To: q.Conversation}).Code == parley.CodeOK {
		ask.Typist = user
	}
	if q.Active || q.Typing {
		ask.Active = user
	}
	body, err := json.Marshal(ask)
	if err != nil {
		return parley.Result{}, err
	}
	online := n.handlePresence(ask).Online
	err = fair.Suspend(ctx, func() error {
		online = append(online, n.askPresence(ctx, body)...)
		return nil
	})
	if err != nil {
		return parley.Result{}, err
	}
	slices.Sort(online)
	online = slices.Compact(online)
	return parley.Result{Names: n.fsm.DisplayNames(online[:min(len(online), maxPresenceNames)])}, nil
}

// askPresence sends an encoded presenceCall to the other nodes, and returns who is online at those
// that answer in time.
func (n *Node) askPresence(ctx context.Context, body []byte) (online []string) {
	ctx, cancel := context.WithTimeout(ctx, presenceTimeout+2*n.roundTrips.farthest())
	defer cancel()
	var answers sync.WaitGroup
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
				online = append(online, answer.Online...)
			}
		})
	}
	answers.Wait()
	return online
}
