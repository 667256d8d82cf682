package node

import (
	"reflect"
	"slices"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// A node reports who is online, also if those users are connected to another node.
func TestPresence(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	ann, bob := c.leader(), c.follower()
	for _, cmd := range []parley.Command{
		parley.CreateUser{Name: "Ann"}, parley.CreateUser{Name: "bob"}, parley.CreateUser{Name: "cy"},
		parley.CreateRoom{Name: "#ops", By: "ann"}, parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember},
	} {
		if r, err := parley.Do(t.Context(), ann, parley.Request{Command: cmd}); err != nil || r.Code != parley.CodeOK {
			t.Fatalf("%T: %+v, %v", cmd, r, err)
		}
	}
	watching := make(chan struct{})
	go func() {
		for range ann.Watch(t.Context(), "ann", 0) {
			close(watching)
			break
		}
	}()
	ask := func(n *Node, q parley.Presence) parley.Result {
		r, err := n.Get(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	for _, conversation := range []string{"#ops", "ann"} {
		for { // until the watch has begun
			r := ask(bob, parley.Presence{Conversation: conversation, By: "bob"})
			if slices.Equal(r.Names, []string{"Ann"}) {
				break
			}
		}
	}
	if r := ask(bob, parley.Presence{Conversation: "#ops", By: "cy"}); r.Code != parley.CodePermissionDenied {
		t.Errorf("a non-member: %+v", r)
	}
	if r, err := parley.Do(t.Context(), ann, parley.Request{Command: parley.Send{To: "ann"}}); err != nil || r.Code != parley.CodeOK {
		t.Fatalf("%+v, %v", r, err)
	}
	<-watching
}

// A watch learns that a user on another node is typing.
func TestTypingReachesOtherNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	ann, bob := c.leader(), c.follower()
	ctx := deadline(t, patience)
	for _, cmd := range []parley.Command{parley.CreateUser{Name: "Ann"}, parley.CreateUser{Name: "bob"}, parley.Send{To: "bob"}} {
		if r, err := parley.Do(ctx, ann, parley.Request{Command: cmd}); err != nil || r.Code != parley.CodeOK {
			t.Fatalf("%T: %+v, %v", cmd, r, err)
		}
	}
	for m, err := range bob.Watch(parley.WithEvents(ctx), "bob", 0) {
		if err != nil {
			t.Fatal(err)
		}
		if m.Event != nil {
			if want := (parley.Event{Kind: parley.EventTyping, Conversation: "Ann", By: "Ann"}); !reflect.DeepEqual(m.Event, &want) {
				t.Errorf("%+v, want %+v", m.Event, want)
			}
			return
		}
		if _, err := ann.Get(ctx, parley.Presence{Conversation: "bob", By: "ann", Typing: true}); err != nil {
			t.Fatal(err)
		}
	}
}
