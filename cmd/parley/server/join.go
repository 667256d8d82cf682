package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/transport/peer"
)

// JoinToken lets one machine join a cluster. The admin action "member-add" makes one.
type JoinToken = trust.Token

// ParseJoinToken parses a token as it is printed. It notices one that was cut short or mistyped.
func ParseJoinToken(text string) (JoinToken, error) { return trust.ParseToken(text) }

// Joined has the settings that a new node takes over from the member that has answered it.
type Joined struct {
	Domain, ACME string // see [Settings]
}

// The keys of node.Config.JoinSettings.
const (
	settingDomain = "domain"
	settingACME   = "acme"
)

// joinPatience is how long Join retries. It covers an election, and one attempt at a far or dead member.
const joinPatience = 30 * time.Second

// Join makes the data directory s.Node.Dir a member of a cluster, under the name in the token. No node may
// be running on that directory. Join opens s.PeerListen until it returns, so that the leader can check that
// it reaches the address s.Peers[token.Name]. Afterwards [Run] with that name waits for the leader.
//
// The token is not spent if the check fails, or if the clocks differ much. The error says what to do. Join
// can be repeated, also after a success, and never changes the data of a cluster. As root, it gives the
// files that it writes to the owner of the directory.
func Join(ctx context.Context, log *slog.Logger, s Settings, token JoinToken) (_ Joined, err error) {
	cfg := s.Node
	if cfg.PeerAddr = s.Peers[token.Name]; cfg.PeerAddr == "" {
		return Joined{}, fmt.Errorf("the settings have no peer address for %s", token.Name)
	}
	peers, err := peer.Listen(peer.Config{Name: token.Name, Listen: s.PeerListen, Logger: log})
	if err != nil {
		return Joined{}, err
	}
	defer func() { err = errors.Join(err, peers.Close()) }()
	cfg.Network, cfg.Logger = network{peers}, log
	patient, cancel := context.WithTimeout(ctx, joinPatience)
	defer cancel()
	settings, err := node.Join(patient, cfg, token)
	if err != nil && ctx.Err() != nil {
		return Joined{}, context.Cause(ctx)
	}
	return Joined{Domain: settings[settingDomain], ACME: settings[settingACME]}, err
}
