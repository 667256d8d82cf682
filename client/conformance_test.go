package client

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/fsm"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	t.Run("Leader", func(t *testing.T) {
		parleytest.Run(t, func(t *testing.T) parley.Service {
			cl := newCluster(t, 3)
			cl.fake.SetNodes(cl.nodeList())
			return open(t, Config{Servers: cl.addrs(2)})
		})
	})
	t.Run("Any", func(t *testing.T) {
		parleytest.Run(t, func(t *testing.T) parley.Service {
			cl := newCluster(t, 3)
			cl.fake.SetNodes(cl.nodeList())
			return open(t, Config{Servers: cl.addrs(), Any: true})
		})
	})
	t.Run("SmallWindow", func(t *testing.T) {
		parleytest.Run(t, func(t *testing.T) parley.Service {
			cl := newCluster(t, 1)
			cl.fake.SetNodes(cl.nodeList())
			return open(t, Config{Servers: cl.addrs(), Window: 2})
		})
	})
}

func TestConformanceLimits(t *testing.T) {
	limits := fsm.Limits{BodyBytes: 1000, MailboxMessages: 20, MailboxBytes: 5100, Users: 20}
	parleytest.RunLimits(t, limits, func(t *testing.T) parley.Service {
		cl := newCluster(t, 1)
		cl.fake.SetLimits(limits)
		return open(t, Config{Servers: cl.addrs()})
	})
}
