package push

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// Without a majority nobody pages, so a node that is cut off warns whoever would have been paged. It cannot
// tell whether the other nodes work, and its copy of the rights may be out of date. So its warnings are few,
// and say nothing about the alerts. See ADR 136.

const (
	warnCutOffAfter   = time.Minute      // without a leader
	warnCutOffEvery   = 10 * time.Minute // for one room
	maxCutOffWarnings = 3                // for one room, until the node has a leader again
)

// Contact says how a node stands with the rest of its cluster.
type Contact struct {
	HasLeader bool
	// CutOffFor is how long it has had no leader. It is 0 if the node has no reason to warn, for example
	// because a peer relays its posts.
	CutOffFor time.Duration
}

// refusedPosts has the webhooks with a refused post that would have paged. Only webhooks of the state get
// into it, which bounds its size. It is safe for concurrent use.
type refusedPosts struct {
	mu       sync.Mutex
	webhooks map[fsm.Webhook]bool
}

// NoteRefusedPost records that this node could not store a post, because it has not reached a majority.
// The caller must have authenticated the webhook.
func (s *Sender) NoteRefusedPost(webhook fsm.Webhook, post parley.Post) {
	if !s.State.WouldPage(webhook, post, s.Now()) {
		return
	}
	s.refused.mu.Lock()
	defer s.refused.mu.Unlock()
	s.refused.webhooks[webhook] = true
}

func (r *refusedPosts) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.webhooks)
}

func (r *refusedPosts) clone() map[fsm.Webhook]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.webhooks)
}

// WarnWhileCutOff sends the warnings of the node with this name, until ctx ends. It polls contact.
func (s *Sender) WarnWhileCutOff(ctx context.Context, node string, contact func() Contact) {
	for pause.For(ctx, stepInterval) {
		if !contact().HasLeader {
			s.warnUntilLeader(ctx, node, contact)
		}
		s.refused.clear()
	}
}

// warnUntilLeader sends the warnings of one period without a leader.
func (s *Sender) warnUntilLeader(ctx context.Context, node string, contact func() Contact) {
	var deliveries sync.WaitGroup
	defer deliveries.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // a warning that is still being retried is no longer true

	warned := make(map[string][]time.Time) // by room
	isDue := func(room string) bool {
		n := len(warned[room])
		return n == 0 || n < maxCutOffWarnings && time.Since(warned[room][n-1]) >= warnCutOffEvery
	}
	for pause.For(ctx, stepInterval) {
		switch c := contact(); {
		case c.HasLeader:
			return
		case c.CutOffFor < warnCutOffAfter:
			continue
		}
		for room, users := range s.findUnpaged(isDue) {
			warned[room] = append(warned[room], time.Now())
			s.Logger.Warn("this node is cut off and cannot page, notifying whoever is on call", "room", room)
			for _, user := range users {
				for _, device := range user.Devices {
					deliveries.Go(func() { s.deliverWarning(ctx, node, user, device) })
				}
			}
		}
	}
}

// findUnpaged returns who should be paged as far as this node knows, by room and user. It looks only at the
// rooms that isDue accepts.
func (s *Sender) findUnpaged(isDue func(room string) bool) map[string]map[string]fsm.Subscriber {
	webhooks := s.refused.clone()
	for _, webhook := range s.State.PagingWebhooks() {
		webhooks[webhook] = true
	}
	rooms := make(map[string]map[string]fsm.Subscriber)
	for webhook := range webhooks {
		if !isDue(webhook.Room) {
			continue
		}
		for _, user := range s.State.FirstResponders(webhook) {
			if rooms[webhook.Room] == nil {
				rooms[webhook.Room] = make(map[string]fsm.Subscriber)
			}
			rooms[webhook.Room][user.User] = user
		}
	}
	return rooms
}

// deliverWarning sends a warning to one device. It retries until the next one is due.
func (s *Sender) deliverWarning(ctx context.Context, node string, user fsm.Subscriber, device fsm.Item) {
	ctx, cancel := context.WithTimeout(ctx, warnCutOffEvery)
	defer cancel()
	j := s.newJob(jobCutOff, user.User, device)
	// A phone makes no sound for a tag that it already shows, so each warning has its own.
	j.Warning = cutOffWarning{Node: node, Room: user.Room, Tag: parley.MessageID(rand.Int64())}
	d, _ := parley.ParseDevice(device.Value)
	switch a := s.postUntilAnswered(ctx, s.serviceOf(d), d, j); {
	case a.accepted():
		s.count(sent)
	case a.Text != "":
		s.count(lost)
		s.warn("cannot tell a device that this node is cut off", "user", user.User, "service", s.serviceOf(d), "status", a.Text)
	}
}

// cutOffWarning is the part of a job that only such a warning has.
type cutOffWarning struct {
	Node string           `json:"node"`
	Room string           `json:"room"` // the display name
	Tag  parley.MessageID `json:"tag"`
}

// compose returns the notification. It has no conversation, and so no Confirm button.
func (w cutOffWarning) compose() *Notification {
	return &Notification{
		Tag:    w.Tag,
		Title:  "Urgent",
		Body:   fmt.Sprintf("%s is cut off, and cannot page for %s. Check the monitoring.", w.Node, w.Room),
		Urgent: true,
	}
}
