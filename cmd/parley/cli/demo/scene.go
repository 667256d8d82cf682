package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// reportInterval is the time between two polls of an urgent message's report.
const reportInterval = 250 * time.Millisecond

// scene has the steps that a script consists of. After the first error, all steps do nothing, so that a
// script reads like the conversation, and its caller checks err once. It is not safe for concurrent use.
type scene struct {
	demo *Demo
	err  error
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

func (s *scene) page(ctx context.Context, from, text string) parley.MessageID {
	return s.send(ctx, from, Room, text, map[string]string{parley.AttrUrgent: "true"})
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

// awaitConfirmation reports whether somebody confirms an urgent message within the timeout.
func (s *scene) awaitConfirmation(ctx context.Context, id parley.MessageID, timeout time.Duration) bool {
	deadline := time.Now().Add(timeout)
	for s.err == nil && time.Now().Before(deadline) && pause.For(ctx, reportInterval) {
		var r parley.Result
		r, s.err = parley.Ask(ctx, s.demo.people[priya].client, parley.GetReport{Conversation: Room, ID: id})
		if s.err == nil && r.Reports[0].State != parley.UrgentOpen {
			return r.Reports[0].State == parley.UrgentConfirmed
		}
	}
	return false
}

func (s *scene) fire(ctx context.Context, o outage) {
	if s.err == nil {
		s.err = s.demo.postAlert(ctx, o, parley.AlertFiring)
	}
}

func (s *scene) resolve(ctx context.Context, o outage) {
	if s.err == nil {
		s.err = s.demo.postAlert(ctx, o, parley.AlertResolved)
	}
}
