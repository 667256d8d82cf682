package watch

import (
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

func TestTypingIsRateLimited(t *testing.T) {
	l, start := &NewHub(1).typing, time.Now()
	for _, step := range []struct {
		user  string
		after time.Duration
		want  bool
	}{
		{"ann", 0, true}, {"bob", 0, true}, {"ann", typingInterval - 1, false}, {"ann", typingInterval, true},
	} {
		if got := l.allow(typist{"#ops", step.user}, start.Add(step.after)); got != step.want {
			t.Errorf("%+v: allowed %t", step, got)
		}
	}
	if len(l.last) != 1 {
		t.Errorf("%d typists are remembered, want only the latest", len(l.last))
	}
}

func TestTypingNeverOverflowsAQueue(t *testing.T) {
	h := NewHub(1)
	w, err := h.subscribe("box", true, func() {})
	if err != nil {
		t.Fatal(err)
	}
	w.take()
	typing := &fsm.Event{Message: parley.Message{Event: &parley.Event{Kind: parley.EventTyping}}}
	for range watchEvents {
		w.offerTyping(typing)
		h.deliver(&fsm.Event{Kind: fsm.EventMail, Key: "box"})
	}
	taken := 0
	for e, _, _ := w.take(); e != nil; e, _, _ = w.take() {
		taken++
	}
	if taken != watchEvents+maxQueuedTyping || h.queued.Load() != 0 {
		t.Errorf("took %d events, and %d bytes remain charged", taken, h.queued.Load())
	}
}
