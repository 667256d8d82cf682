package watch

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// TestSlowWatch: a watch that falls behind reads the mailbox, and misses only what another reader
// has acknowledged meanwhile.
func TestSlowWatch(t *testing.T) {
	h := NewHub(1)
	state, err := fsm.NewInMemory(fsm.Config{OnEvents: h.Publish})
	if err != nil {
		t.Fatal(err)
	}
	do := func(c parley.Command) parley.Result {
		var b fsm.Batch
		b.Add(parley.Request{Command: c})
		return state.Apply(&raft.Log{Index: state.Applied() + 1, Term: 1, Data: b.Encode(time.Now())}).(fsm.Results).At(0)
	}
	do(parley.CreateUser{Name: "box"})
	ids := make([]parley.MessageID, 4000)
	send := func(from, to int) {
		for i := from; i < to; i++ {
			ids[i] = do(parley.Send{To: "box", Body: fmt.Sprint(i)}).Message
		}
		for idle := false; !idle; time.Sleep(time.Millisecond) { // until the events are in the watch's queue
			h.publishing.Lock()
			idle = !h.delivering
			h.publishing.Unlock()
		}
	}
	send(0, 1)
	ready := make(chan struct{}, 1)
	next := h.Subscribe(t.Context(), state, "box", 0, func() { ready <- struct{}{} })
	for want := 0; want < len(ids); {
		m, ok, err := next()
		if !ok && err == nil {
			<-ready
			continue
		}
		if err != nil || m.Body != fmt.Sprint(want) {
			t.Fatalf("message %q, %v, want %d", m.Body, err, want)
		}
		switch want++; want {
		case 1:
			send(1, 2000) // far more than a watch's queue
		case 2000:
			send(2000, 2100)
			do(parley.Ack{User: "box", UpTo: ids[2099]}) // in the queue already
		case 2100:
			send(2100, 4000)
			do(parley.Ack{User: "box", UpTo: ids[3989]}) // no longer in the queue
			want = 3990
		}
	}
}
