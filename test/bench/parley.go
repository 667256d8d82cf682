package main

import (
	"context"
	"errors"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// parleySystems returns two systems for each parley binary: one with the Go client, one with IRC clients.
func parleySystems(binaries []string) (systems []system) {
	for _, b := range binaries {
		s := system{id: "parley", name: "Parley", binary: b, driver: parleyDriver{}}
		if len(binaries) > 1 {
			s.name += " " + b // old/parley and new/parley must not be counted together
		}
		irc := s
		irc.id, irc.name, irc.irc, irc.driver = "parley-irc", s.name+", IRC clients", true, parleyIRCDriver{}
		systems = append(systems, s, irc)
	}
	return systems
}

type parleyDriver struct{}

func addresses(nodes []*local.Node) (all []string) {
	for _, n := range nodes {
		all = append(all, n.Client)
	}
	return all
}

func (parleyDriver) findLeader(ctx context.Context, nodes []*local.Node) (string, error) {
	c, err := client.New(client.Config{Servers: addresses(nodes), Any: true})
	if err != nil {
		return "", err
	}
	defer c.Close()
	status, err := c.Get(ctx, parley.Status{})
	for _, m := range status.Nodes {
		if m.Role == parley.RoleLeader {
			return m.ID, nil
		}
	}
	return "", errors.Join(errors.New("no leader"), err)
}

func (parleyDriver) connect(nodes []*local.Node, window int) (bench.Client, error) {
	return client.New(client.Config{Servers: addresses(nodes), Window: max(window, 1024)})
}
