package auth

import (
	"testing"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// TestConformance: whom the guard lets in is served as if there were no guard.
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
	parleytest.RunRoomRights(t, g.Anonymous(""), g.Admin())
}
