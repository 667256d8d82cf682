package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// pollInterval is the time between two polls of the room's alerts.
const pollInterval = 250 * time.Millisecond

// scene has the steps that a script consists of. After the first error, all steps do nothing, so that a
// script reads like the conversation, and its caller checks err once. It is not safe for concurrent use.
type scene struct {
	demo   *Demo
	firing []outage
	err    error
}

// do runs a command as one of the people.
func (s *scene) do(ctx context.Context, person string, c parley.Command) parley.Result {
	if s.err != nil {
		return parley.Result{}
	}
	r, err := s.demo.people[person].session.Do(ctx, c)
	if err == nil {
		err = r.Err()
	}
	if err != nil {
		s.err = fmt.Errorf("%T by %s: %w", c, person, err)
	}
	return r
}

func (s *scene) send(ctx context.Context, from, to, text string, attributes map[string]string) parley.MessageID {
	return s.do(ctx, from, parley.Send{From: from, To: to, Body: text, Attributes: parley.MakeAttributes(attributes)}).Message
}

func (s *scene) say(ctx context.Context, from, text string) parley.MessageID {
	return s.send(ctx, from, Room, text, nil)
}

func (s *scene) reply(ctx context.Context, from string, to parley.MessageID, text string) {
	s.send(ctx, from, Room, text, map[string]string{parley.AttrRe: to.String()})
}

func (s *scene) react(ctx context.Context, from string, to parley.MessageID, emoji string) {
	s.send(ctx, from, Room, emoji, map[string]string{parley.AttrKind: parley.KindReaction, parley.AttrRe: to.String()})
}

func (s *scene) putOnCall(ctx context.Context, member string) {
	s.do(ctx, priya, parley.SetRoom{Name: Room, Change: parley.RoomChange{OnCall: &member}})
}

func (s *scene) attach(ctx context.Context, from, text, name string, content []byte) parley.MessageID {
	if s.err != nil {
		return 0
	}
	var file parley.File
	file, s.err = s.demo.people[from].client.Upload(ctx, name, content)
	return s.send(ctx, from, Room, text, map[string]string{parley.AttrFile: file.ID.String()})
}

// typeFor shows that a person is typing, and gives the visitor time to read.
func (s *scene) typeFor(ctx context.Context, person string, d time.Duration) {
	if s.err != nil {
		return
	}
	_, s.err = parley.Ask(ctx, s.demo.people[person].client, parley.Presence{Conversation: Room, Typing: true})
	pause.For(ctx, d)
}

// countAlerts returns the room's list of alerts without its entries.
func (s *scene) countAlerts(ctx context.Context) parley.AlertList {
	if s.err != nil {
		return parley.AlertList{}
	}
	r, err := parley.Ask(ctx, s.demo.people[priya].client, parley.ListAlerts{Room: Room, CountsOnly: true})
	if err != nil {
		s.err = err
		return parley.AlertList{}
	}
	return *r.Alerts
}

// confirmAll has one of the people confirm all alerts that page.
func (s *scene) confirmAll(ctx context.Context, person string) {
	r := s.do(ctx, person, parley.ConfirmAlerts{Room: Room, Selection: s.countAlerts(ctx).Selection})
	if r.Reason == parley.ReasonUrgentMessageEnded {
		s.err = nil // a visitor was faster
	}
}

// awaitConfirmation reports whether all alerts are confirmed within the timeout.
func (s *scene) awaitConfirmation(ctx context.Context, timeout time.Duration) bool {
	deadline := time.Now().Add(timeout)
	for time.Now().Before(deadline) && pause.For(ctx, pollInterval) {
		if s.countAlerts(ctx).Unconfirmed == 0 {
			return s.err == nil
		}
	}
	return false
}

func (s *scene) fire(ctx context.Context, name, instance, summary string) {
	if s.err != nil {
		return
	}
	o := outage{name, instance, summary, time.Now()}
	s.firing = append(s.firing, o)
	s.err = s.demo.postAlert(ctx, o, parley.AlertFiring)
}

func (s *scene) resolveAll(ctx context.Context) {
	for s.err == nil && len(s.firing) > 0 {
		s.err = s.demo.postAlert(ctx, s.firing[0], parley.AlertResolved)
		if s.err == nil {
			s.firing = s.firing[1:]
		}
	}
}
