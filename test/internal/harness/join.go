package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/internal/wait"
)

// AddToken runs 'parley member add' on a member, and returns the token for name.
func AddToken(t *testing.T, member *local.Node, name string) server.JoinToken {
	t.Helper()
	var added adminapi.JoinToken
	if err := json.Unmarshal([]byte(MustAdmin(t, member, "member", "add", name, "--json")), &added); err != nil {
		t.Fatal(err)
	}
	token, err := server.ParseJoinToken(added.Token)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// JoinWithToken makes the data directory of n a member, as 'parley join' does. It does not start n.
func JoinWithToken(t *testing.T, n *local.Node, token server.JoinToken) error {
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	s := server.DefaultSettings()
	s.Node.Dir, s.PeerListen, s.Peers = n.Data, n.Peer, map[string]string{n.Name: n.Peer}
	_, err := server.Join(ctx, slog.New(slog.DiscardHandler), s, token)
	return err
}

// WaitRemoved waits until a running node says that it was removed from its cluster.
func WaitRemoved(t *testing.T, n *local.Node) {
	t.Helper()
	Eventually(t, func() error {
		if err := n.Ready(t.Context()); err == nil || !strings.Contains(err.Error(), "removed") {
			return fmt.Errorf("the removed node %s says: %v", n.Name, err)
		}
		return nil
	})
}
