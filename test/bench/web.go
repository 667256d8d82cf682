package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/coder/websocket"

	"github.com/parley-chat/parley/cmd/parley/bench"
)

// dialWebClient returns a function that connects readers to the leader over WebSocket, as the web
// client does.
func (c *cluster) dialWebClient(ctx context.Context) (bench.Dial, error) {
	leader, err := c.leader(ctx)
	if err != nil {
		return nil, err
	}
	return func(func(bool)) (bench.Client, error) {
		return peerClient{receive: webReader(leader.Client).receive, close: func() {}}, nil
	}, nil
}

// webReader reads messages over WebSocket. Its value is the client address of a node.
type webReader string

func (p webReader) receive(ctx context.Context, user string, yield func(string) bool) error {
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
		// The readers compete with the nodes for processors, so they avoid the cost of a cancelable
		// context and of a JSON parser.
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
