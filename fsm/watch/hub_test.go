package watch

import (
	"fmt"
	"strings"
	"testing"
	"unsafe"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// TestHubKeepsNoEntry: a queued event must not pin in memory the log entry that its strings came from.
func TestHubKeepsNoEntry(t *testing.T) {
	entry := strings.Repeat("box", 100)
	first := uintptr(unsafe.Pointer(unsafe.StringData(entry)))
	part := func(s string) bool {
		at := uintptr(unsafe.Pointer(unsafe.StringData(s)))
		return at >= first && at < first+uintptr(len(entry))
	}
	h := NewHub(1)
	w, err := h.subscribe("box", false, func() {})
	if err != nil {
		t.Fatal(err)
	}
	w.take()
	e := fsm.Event{Kind: fsm.EventMail, Key: entry[:3], Message: parley.Message{From: entry[3:6], Body: entry[6:12]}}
	if !part(e.Key) || !part(e.Message.From) {
		t.Fatal("this cannot be seen here")
	}
	h.deliver(&e)
	got, missed, _ := w.take()
	if missed {
		t.Fatal("missed")
	}
	if got.Message.From != "box" || got.Message.Body != "boxbox" {
		t.Errorf("%+v", got)
	}
	for _, s := range []string{got.Key, got.Message.From, got.Message.Body} {
		if part(s) {
			t.Errorf("%q keeps the entry in memory", s)
		}
	}
}

// TestHubMemory: clients that watch many mailboxes and do not read need little memory. Other
// watchers still get events.
func TestHubMemory(t *testing.T) {
	const boxes, watches = 100, 100
	h := NewHub(watches)
	watch := func(key string) *watcher {
		w, err := h.subscribe(key, false, func() {})
		if err != nil {
			t.Fatal(err)
		}
		w.take()
		return w
	}
	var deaf []*watcher
	for i := range boxes {
		for range watches {
			deaf = append(deaf, watch(fmt.Sprint(i)))
		}
	}
	large := strings.Repeat("x", 10<<10)
	for range 5 {
		for i := range boxes {
			h.deliver(&fsm.Event{Kind: fsm.EventMail, Key: fmt.Sprint(i), Message: parley.Message{Body: large}})
		}
	}
	size := 0
	for _, w := range deaf {
		for _, e := range w.events {
			size += len(e.Message.Body)
		}
	}
	if size == 0 || size > hubBytes {
		t.Errorf("%d watches keep %d MiB", len(deaf), size>>20)
	}
	w := watch("reads")
	h.deliver(&fsm.Event{Kind: fsm.EventMail, Key: "reads", Message: parley.Message{Body: "hello"}})
	if e, missed, _ := w.take(); missed || e.Message.Body != "hello" {
		t.Errorf("%+v, missed %v", e, missed)
	}
	for _, w := range append(deaf, w) {
		h.unsubscribe(w)
	}
	if n := h.queued.Load(); n != 0 {
		t.Errorf("%d bytes are counted for no watch", n)
	}
}

// TestHubFallsBehind: when more is published than the hub can keep, the watchers read their
// mailboxes.
func TestHubFallsBehind(t *testing.T) {
	h := NewHub(1)
	called := make(chan struct{}, 1)
	w, err := h.subscribe("box", false, func() { called <- struct{}{} })
	if err != nil {
		t.Fatal(err)
	}
	w.take()
	w.take() // nothing is there, so the next event calls ready
	large := fsm.Event{Kind: fsm.EventMail, Key: "other", Message: parley.Message{Body: strings.Repeat("x", 1<<20)}}
	h.mu.Lock() // now nothing is delivered
	// Twice the limit: up to the limit may have left the queue before delivery stopped.
	for range 2 * (hubBytes>>20 + 1) {
		h.Publish([]fsm.Event{large})
	}
	h.Publish([]fsm.Event{{Kind: fsm.EventMail, Key: "box"}})
	h.mu.Unlock()
	<-called
	if _, missed, _ := w.take(); !missed {
		t.Error("the watcher does not read the mailbox")
	}
}

// TestHubRooms: a user's rooms are stored once, not for each watch. A watch with an outdated list of
// rooms changes nothing.
func TestHubRooms(t *testing.T) {
	h := NewHub(100)
	rooms := make([]string, 1000)
	for i := range rooms {
		rooms[i] = fmt.Sprint("#", i)
	}
	var watches []*watcher
	for range 100 {
		w, err := h.subscribe("ann", false, func() {})
		if err != nil {
			t.Fatal(err)
		}
		w.take()
		h.follow(w, rooms, 5)
		watches = append(watches, w)
	}
	h.follow(watches[0], nil, 4)
	members := 0
	for _, b := range h.boxes {
		members += len(b.members)
	}
	if members != len(rooms) {
		t.Errorf("the hub knows %d members of %d rooms with one member", members, len(rooms))
	}
	h.follow(watches[1], append(rooms, "#new"), 6)
	for _, w := range watches { // events of the new room can be older than the joining
		if _, missed, _ := w.take(); missed != (w != watches[1]) {
			t.Fatalf("another watch has read the rooms, and this one must read them: %v", missed)
		}
	}
	h.deliver(&fsm.Event{Kind: fsm.EventMail, Key: "#7", Message: parley.Message{Body: "hello"}})
	for _, w := range watches {
		if e, _, _ := w.take(); e == nil {
			t.Fatal("a watch does not get what is said in a room")
		}
		h.unsubscribe(w)
	}
	if len(h.boxes) != 0 {
		t.Errorf("%d mailboxes are left without watches", len(h.boxes))
	}
}

// TestPresentLimitSpansMailboxes checks that the limit applies to all mailboxes together.
func TestPresentLimitSpansMailboxes(t *testing.T) {
	users := []string{"ann", "bob", "carl"}
	h := NewHub(1)
	for _, user := range users {
		if _, err := h.subscribe(user, false, func() {}); err != nil {
			t.Fatal(err)
		}
	}
	for limit := 1; limit <= len(users)+1; limit++ {
		got := h.Present(users, limit)
		if want := min(limit, len(users)); len(got) != want {
			t.Errorf("with a limit of %d: got %q, want %d users", limit, got, want)
		}
	}
}
