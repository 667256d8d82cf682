package rpc

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// Streams have an interceptor of their own. Package web walks over all other calls, through Invoke.
func TestWatchTakesTheUserFromTheLogin(t *testing.T) {
	t.Parallel()
	g := newGuarded(t, parley.Policy{})
	g.run(parley.Send{From: "guest", To: "ann", Body: "hello"})
	stream, err := g.chat().Watch(g.basic("ann", annsPassword), &parleyv1.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := stream.Recv(); got.GetMessage().GetBody() != "hello" {
		t.Errorf("got %v, %v; want the message for ann", got, err)
	}
}
