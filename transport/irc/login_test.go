package irc

import (
	"bufio"
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

func TestLoginAtANodeWithoutALeaderGetsANoticeWhileItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := parleytest.NewFake()
		defer fake.Close()
		g := New(Config{
			Node: "n1", Service: func(string) parley.Service { return fake },
			Leadership: func() (parley.Leader, <-chan struct{}) { return parley.Leader{Missing: time.Minute}, nil },
			Login: func(context.Context, parley.Credentials) (parley.Service, parley.Identity, error) {
				return nil, parley.Identity{}, parley.Errorf(parley.CodeNoQuorum, "there is no leader")
			},
		})
		server, client := net.Pipe()
		defer client.Close()
		c := newConn(g, server)
		c.setContext(t.Context())
		defer c.cancel(nil)
		go c.logIn(parley.Credentials{User: "ann"}) // it waits until the test ends

		client.SetReadDeadline(time.Now().Add(time.Second))
		got, err := bufio.NewReader(client).ReadString('\n')
		if !strings.Contains(got, "NOTICE * :This node has lost the other nodes") {
			t.Errorf("got %q (%v), want a notice", got, err)
		}
	})
}
