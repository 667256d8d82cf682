package node

import (
	"cmp"
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// withFile uploads a file as ann, and returns a message that has it attached.
func withFile(t *testing.T, n *Node) (m parley.Send) {
	eventually(t, "an upload", func() bool {
		f, err := n.Upload(t.Context(), parley.Upload{By: "ann", Body: strings.NewReader("graph")})
		m = parley.Send{From: "ann", To: "ann", Attributes: parley.MakeAttributes(map[string]string{parley.AttrFile: f.ID.String()})}
		return err == nil
	})
	return m
}

// gated is a network that blocks calls about files for as long as a gate is set.
type gated struct {
	Network
	gate *atomic.Pointer[chan struct{}]
}

type gatedPeer struct {
	Peer
	gate *atomic.Pointer[chan struct{}]
}

func (g gated) Peer(name string) Peer { return gatedPeer{g.Network.Peer(name), g.gate} }

func (g gatedPeer) CallFiles(ctx context.Context, head []byte, body *io.SectionReader) ([]byte, error) {
	if gate := g.gate.Load(); gate != nil {
		<-*gate
	}
	return g.Peer.CallFiles(ctx, head, body)
}

func TestFileHoldsOnlyItsSession(t *testing.T) {
	t.Parallel()
	var gate atomic.Pointer[chan struct{}]
	c := newCluster(t, 3, func(cfg *Config) { cfg.Network = gated{cfg.Network, &gate} })
	n := c.leader()
	must(t, n, parley.CreateUser{Name: "ann"})
	first, s, done := withFile(t, n), parley.NewSession(n), make(chan error, 2)
	gate.Store(new(make(chan struct{})))
	for _, m := range []parley.Send{first, {To: "ann", Body: "second"}} {
		s.Start(deadline(t, patience), m, func(_ parley.Result, err error) { done <- err })
	}
	eventually(t, "two held commands", func() bool { return c.leader().proposer.fileGate.held.Load() >= 2 })
	must(t, n, parley.Send{To: "ann", Body: "other"})
	close(*gate.Load())
	<-done
	<-done
	if got := inbox(t, n, "ann"); len(got) != 3 || got[0].Body != "other" || got[1].Attributes.Get(parley.AttrFileSize) != "5" {
		t.Errorf("%+v", got)
	}
}

// mute is a network in which calls about files fail while its switch is on.
type mute struct {
	Network
	on *atomic.Bool
}

type mutePeer struct {
	Peer
	on *atomic.Bool
}

func (m mute) Peer(name string) Peer { return mutePeer{m.Network.Peer(name), m.on} }

func (m mutePeer) CallFiles(ctx context.Context, head []byte, body *io.SectionReader) ([]byte, error) {
	if m.on.Load() {
		return nil, context.DeadlineExceeded
	}
	return m.Peer.CallFiles(ctx, head, body)
}

func TestSilentVotersCostNoUpload(t *testing.T) {
	t.Parallel()
	var silent atomic.Bool
	c := newCluster(t, 3, func(cfg *Config) { cfg.Network = mute{cfg.Network, &silent} })
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	m := withFile(t, c.leader())
	silent.Store(true)
	eventually(t, "an error about the voters", func() bool {
		done := make(chan error, 1)
		c.leader().Start(deadline(t, patience), parley.Request{Command: m}, func(r parley.Result, err error) { done <- cmp.Or(err, r.Err()) })
		err := <-done
		if !parley.CodeOf(err).Retryable() {
			t.Fatalf("got %v, want an error that allows a retry", err)
		}
		return parley.NotApplied(err) && strings.Contains(err.Error(), "1 of 3 voters")
	})
	silent.Store(false)
	must(t, c.leader(), m)
}

// A node whose disk has no space for files still stores messages, but must not become the only voter.
func TestRemovalWaitsForFiles(t *testing.T) {
	t.Parallel()
	var free atomic.Uint64
	free.Store(maxReserve * 3 / 2)
	c := newCluster(t, 3, func(cfg *Config) {
		if cfg.Name == "n3" {
			cfg.DiskSpace = func(string) (uint64, uint64, error) { return free.Load(), 1 << 40, nil }
		}
	})
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	n3 := c.nodes["n3"]
	id := must(t, n3, withFile(t, c.nodes["n1"])).Message
	eventually(t, "the status", func() bool {
		r, _ := n3.Get(t.Context(), parley.Status{})
		return strings.Contains(r.Detail, "n3 lacks 1 file (5 B)") && strings.Contains(r.Detail, "too full for files")
	})
	remove := func(name string, left int) {
		eventually(t, "the removal", func() bool {
			_, err := n3.Remove(t.Context(), name)
			return err == nil || len(n3.servers()) == left
		})
		c.kill(name)
	}
	remove("n2", 2)
	eventually(t, "the refusal", func() bool {
		_, err := n3.Remove(t.Context(), "n1")
		if err == nil {
			t.Fatal("the only node with the file was removed")
		}
		return strings.Contains(err.Error(), "n3 lacks 1 file")
	})
	free.Store(1 << 39)
	remove("n1", 1)
	if _, _, err := c.leader().Download(t.Context(), parley.Download{Of: "ann", By: "ann", Message: id}); err != nil {
		t.Error(err)
	}
}
