package auth

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// TestConformance: an authorized client is served exactly as if there were no Authorizer.
func TestConformance(t *testing.T) {
	parleytest.Run(t, func(t *testing.T) parley.Service {
		fake := parleytest.NewFake()
		t.Cleanup(func() { fake.Close() })
		return quick(Config{Cluster: fake}).Anonymous("")
	})
}

func TestRoomRights(t *testing.T) {
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	g := quick(Config{Cluster: fake})
	parleytest.RunRoomRights(t, g.Anonymous(""), g.Root())
}
