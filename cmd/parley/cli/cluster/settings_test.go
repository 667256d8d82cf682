package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
)

func TestSettings(t *testing.T) {
	parse := func(args ...string) (server.Settings, error) {
		s := &settings{}
		cmd := newServeCmd(&cli.App{}, new(settings))
		cmd.ResetFlags()
		for _, g := range s.flagGroups() {
			cmd.Flags().AddFlagSet(g)
		}
		base := []string{"--name", "n1", "--data", "d", "--members", "n2=h2:7000,n1=h1:7000"}
		if err := cmd.ParseFlags(append(base, args...)); err != nil {
			return s.Settings, err
		}
		err := s.check()
		return s.Settings, err
	}
	s, err := parse("--client-listen", "192.0.2.1:3000")
	if err != nil {
		t.Fatal(err)
	}
	if s.Node.ClientAddr != "192.0.2.1:3000" || len(s.Peers) != 2 || s.Peers["n2"] != "h2:7000" {
		t.Errorf("client address %s, peers %v", s.Node.ClientAddr, s.Peers)
	}
	s, err = parse("--client-listen", ":4000", "--max-body", "1MiB")
	if err != nil {
		t.Fatal(err)
	}
	if a := s.Node.ClientAddr; strings.HasPrefix(a, ":") || !strings.HasSuffix(a, ":4000") {
		t.Errorf("client address %s", a)
	}
	s, err = parse("--trusted-proxies", "10.0.0.5, 10.1.0.0/16", "--trusted-proxies", "fe80::1%eth0,::ffff:10.0.0.6")
	if got := fmt.Sprint(s.TrustedProxies); err != nil || got != "[10.0.0.5/32 10.1.0.0/16 fe80::1/128 10.0.0.6/32]" {
		t.Errorf("trusted proxies: %s, %v", got, err)
	}
	for _, args := range [][]string{
		{"--max-body", "2MiB"}, {"--max-conns", "0"}, {"--heartbeat-timeout", "0s"}, {"--client-advertise", "x"},
		{"--web-origin", "chat.example.org"}, {"--web-origin", "https://chat.example.org/"},
		{"--trusted-proxies", "balancer"}, {"--trusted-proxies", "10.0.0.1:80"}, {"--trusted-proxies", "::ffff:10.0.0.0/104"},
	} {
		if _, err := parse(args...); cli.ExitCode(err) != cli.ExitUsage {
			t.Errorf("%v: %v", args, err)
		}
	}
}
