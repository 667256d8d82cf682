package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// Events keep their place among the messages, wherever the pages of a watch end.
func TestEventsAreMergedIntoPages(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("room ann #a open 0")
	start := parley.MessageID(s.f.st.nextPosition() - 1)
	want := ""
	for i := range 10 {
		s.line(fmt.Sprintf("send ann #a %d", i))
		s.line(fmt.Sprintf("room ann #new%d open 0", i))
		want += fmt.Sprintf("%d#new%d", i, i)
	}
	for limit := 1; limit <= 11; limit++ {
		got, cursor := "", EventCursor{}
		for at, more := start, true; more; {
			r := s.f.Watched("ann", at, 0, limit, &cursor)
			for _, m := range r.Messages {
				got, at = got+m.Body, m.ID
				if m.Event != nil {
					got += m.Event.Conversation
				}
			}
			more = r.More
		}
		if got != want {
			t.Errorf("pages of %d: %s, want %s", limit, got, want)
		}
	}
}

// After a restart, only a watch that resumes from before it gets a resync, and only one.
func TestRestartCausesOneResync(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("room ann #a open 0")
	before := parley.MessageID(s.f.st.nextPosition() - 1)
	s.line("send ann #a one")
	s.line("send ann #a two")
	s.line("restart")
	after := parley.MessageID(s.f.st.nextPosition() - 1)
	for start, want := range map[parley.MessageID]int{0: 0, before: 1, after: 0} {
		resyncs, cursor := 0, EventCursor{AtEvent: true}
		for at, more := start, true; more; {
			r := s.f.Watched("ann", at, 0, 1, &cursor)
			for _, m := range r.Messages {
				at = max(at, m.ID)
				if m.Event != nil && m.Event.Kind == parley.EventResync {
					resyncs++
				}
			}
			more = r.More
		}
		if resyncs != want {
			t.Errorf("after %v: %d resyncs, want %d", start, resyncs, want)
		}
	}
}

// A flood in many rooms is bounded, and evicts nothing from a calm room.
func TestFloodEvictsOnlyLongLogs(t *testing.T) {
	r := newRecentEvents(0)
	r.add("#calm", loggedEvent{pos: 1})
	for i := range 10 * maxEvents {
		r.add(strconv.Itoa(i%1000), loggedEvent{pos: uint64(i + 2)})
	}
	stored := 0
	for _, log := range r.logs {
		stored += len(log)
	}
	if len(r.logs["#calm"]) != 1 || stored != r.count || stored > maxEvents {
		t.Errorf("the calm room has %d events; %d are stored, and %d counted", len(r.logs["#calm"]), stored, r.count)
	}
}

// A comment must fit into a line of IRC.
func TestBadCommentIsRefused(t *testing.T) {
	for _, comment := range []string{"two\nlines", "\xff", strings.Repeat("x", maxTopic+1)} {
		c := setRoleCmd{parley.SetRole{Room: "#a", By: "ann", Comment: comment}}
		if r := c.check(actor{}).result(); r.Reason != parley.ReasonBadComment {
			t.Errorf("%.20q: %+v", comment, r)
		}
	}
}
