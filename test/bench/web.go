package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/coder/websocket"

	"github.com/parley-chat/parley/internal/lab/bench"
)

// dialPage returns a function that makes readers of the leader. They watch as the chat page does.
func (c *cluster) dialPage(ctx context.Context) (bench.Dial, error) {
	leader, err := c.leader(ctx)
	if err != nil {
		return nil, err
	}
	return func(func(bool)) (bench.Client, error) {
		return peerClient{receive: page(leader.Client).receive, close: func() {}}, nil
	}, nil
}

// page is the client address of a node.
type page string

func (p page) receive(ctx context.Context, user string, yield func(string) bool) error {
	ws, _, err := websocket.Dial(ctx, "ws://"+string(p)+"/watch", nil)
	if err != nil {
		return err
	}
	defer ws.CloseNow()
	defer context.AfterFunc(ctx, func() { _ = ws.CloseNow() })()
	if err := ws.Write(ctx, websocket.MessageText, fmt.Appendf(nil, `{"user":%q,"own":true}`, user)); err != nil {
		return err
	}
	for {
		// The readers share the processors with the nodes. So they use no context here, and no parser.
		_, frame, err := ws.Read(context.Background())
		if err != nil {
			return err
		}
		_, rest, found := strings.Cut(string(frame), `"body":"`)
		if !found {
			return fmt.Errorf("the watch has ended: %s", frame)
		}
		if body, _, _ := strings.Cut(rest, `"`); !yield(body) {
			return nil
		}
	}
}
