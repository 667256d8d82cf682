package node

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/transport/auth"
)

func TestConformanceLeader(t *testing.T) {
	t.Parallel()
	parleytest.Run(t, func(t *testing.T) parley.Service { return newCluster(t, 3, nil).leader() })
}

func TestConformanceFollower(t *testing.T) {
	t.Parallel()
	parleytest.Run(t, func(t *testing.T) parley.Service { return newCluster(t, 3, nil).follower() })
}

func TestRoomRights(t *testing.T) {
	t.Parallel()
	g := auth.New(auth.Config{Cluster: newCluster(t, 1, nil).leader()})
	parleytest.RunRoomRights(t, g.Anonymous(""), g.Root())
}

func TestConformanceLimits(t *testing.T) {
	t.Parallel()
	// MailboxBytes leaves room for the senders' names, too.
	limits := fsm.Limits{Users: 20, BodyBytes: 100, MailboxMessages: 5, MailboxBytes: 350}
	parleytest.RunLimits(t, limits, func(t *testing.T) parley.Service {
		return newCluster(t, 1, func(cfg *Config) { cfg.Limits = limits }).leader()
	})
}
