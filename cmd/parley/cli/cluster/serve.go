package cluster

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/internal/trust"
)

const serveHelp = `Serve runs one node of a cluster until it gets SIGTERM or Ctrl-C. An example:

  export PARLEY_JOIN_SECRET=...    # the same on every node; make it with: openssl rand -hex 16
  parley serve --name n1 --data /var/lib/parley \
    --members n1=host1:7000,n2=host2:7000,n3=host3:7000 --client-advertise host1:3000

To create a cluster, start every node with the same --members and join secret. The nodes wait for
each other, and learn each other's keys. At every later start, a majority is enough.

To replace a node whose disk was lost, start it with an empty --data directory and --join.
To add one, first restart the others with its name in --members.

If the disk fails or its contents are damaged, the node exits with status 1
and says what to do.`

func newServeCmd(a *cli.App, s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run one node",
		Long:  serveHelp,
		Args:  cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := s.check(); err != nil {
				return err
			}
			log, err := s.logger(a)
			if err != nil {
				return err
			}
			return server.Run(cmd.Context(), log, s.Settings)
		},
	}
	groups := s.flagGroups()
	for _, g := range groups {
		cmd.Flags().AddFlagSet(g)
	}
	cmd.SetUsageFunc(groupedUsage(groups))
	return cmd
}

// check validates the flags and derives the remaining server settings from them.
func (s *settings) check() error {
	switch {
	case s.Node.Name == "":
		return cli.Usagef("--name is missing: the name of this node, such as n1")
	case s.Node.Dir == "":
		return cli.Usagef("--data is missing: the directory for the data of this node")
	case len(s.members) == 0:
		return cli.Usagef("--members is missing: the nodes of the cluster, such as n1=host1:7000,n2=host2:7000,n3=host3:7000")
	case s.ClientPlaintext && (s.ClientCert != "" || s.ClientKey != ""):
		return cli.Usagef("--client-plaintext and --client-cert exclude each other")
	case (s.ClientCert == "") != (s.ClientKey == ""):
		return cli.Usagef("--client-cert and --client-key belong together")
	}
	if err := trust.CheckName(s.Node.Name); err != nil {
		return cli.Usagef("--name: %w", err)
	}
	if err := trust.CheckSecret(s.JoinSecret); err != nil && s.JoinSecret != "" {
		return cli.Usagef("--join-secret: %w", err)
	}
	return cmp.Or(s.checkMembers(), s.checkRanges(), s.checkDomain(), s.checkAddresses())
}

// checkDomain validates --domain and --acme.
func (s *settings) checkDomain() error {
	if err := server.CheckACME(s.ACME); err != nil {
		return cli.Usagef("--acme: %w", err)
	}
	if s.Domain == "" {
		if s.ACME != server.DefaultACME && s.ACME != server.NoACME {
			return cli.Usagef("--acme needs --domain: the name for which to order a certificate")
		}
		return nil
	}
	if err := server.CheckDomain(s.Domain); err != nil {
		return cli.Usagef("--domain: %w", err)
	}
	return nil
}

// checkMembers parses --members into s.Peers.
func (s *settings) checkMembers() error {
	s.Peers = map[string]string{}
	for _, m := range s.members {
		name, addr, ok := strings.Cut(strings.TrimSpace(m), "=")
		if !ok {
			return cli.Usagef("--members: %q is not name=host:port", m)
		}
		if err := trust.CheckName(name); err != nil {
			return cli.Usagef("--members: %w", err)
		}
		if err := checkDialable(addr); err != nil {
			return cli.Usagef("--members: %s: %w", name, err)
		}
		if s.Peers[name] != "" {
			return cli.Usagef("--members: %s is there twice", name)
		}
		s.Peers[name] = addr
	}
	if s.Peers[s.Node.Name] == "" {
		return cli.Usagef("--members: add this node, %s=host:port", s.Node.Name)
	}
	return nil
}

// checkAddresses validates all flags with addresses, and derives --client-advertise if it is not
// set.
func (s *settings) checkAddresses() error {
	for flag, addr := range map[string]string{
		"client-listen": s.ClientListen, "peer-listen": s.PeerListen, "ops-listen": s.OpsListen,
	} {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return cli.Usagef("--%s: %w", flag, err)
		}
	}
	if s.Node.ClientAddr == "" && s.Domain != "" {
		_, port, _ := net.SplitHostPort(s.ClientListen)
		s.Node.ClientAddr = net.JoinHostPort(s.Node.Name+"."+s.Domain, port)
	}
	if s.Node.ClientAddr == "" {
		var err error
		if s.Node.ClientAddr, err = advertisedAddr(s.ClientListen); err != nil {
			return cli.Usagef("--client-advertise is missing, and the name of this host is unknown: %w", err)
		}
	}
	if err := checkDialable(s.Node.ClientAddr); err != nil {
		return cli.Usagef("--client-advertise: %w", err)
	}
	for _, origin := range s.WebOrigins {
		u, err := url.Parse(origin)
		if err != nil || u.Host == "" || origin != "http://"+u.Host && origin != "https://"+u.Host {
			return cli.Usagef("--web-origin: %q must be like https://chat.example.org", origin)
		}
	}
	return s.checkProxies()
}

// checkProxies parses --trusted-proxies into s.TrustedProxies.
func (s *settings) checkProxies() error {
	for _, proxy := range s.trustedProxies {
		network, err := netip.ParsePrefix(strings.TrimSpace(proxy))
		if ip, ipErr := netip.ParseAddr(strings.TrimSpace(proxy)); ipErr == nil {
			network, err = ip.Unmap().Prefix(ip.Unmap().BitLen())
		}
		if err != nil || network.Addr().Is4In6() {
			return cli.Usagef("--trusted-proxies: %q must be an IP address or a network, such as 10.0.0.5 or 10.1.0.0/16", proxy)
		}
		s.TrustedProxies = append(s.TrustedProxies, network)
	}
	return nil
}

// checkDialable returns an error unless addr has a specific host and port, unlike ":3000" or
// "0.0.0.0:0".
func checkDialable(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() || port == "" || port == "0" {
		return fmt.Errorf("%q is not an address to connect to", addr)
	}
	return nil
}

// advertisedAddr returns the address at which other hosts can reach a listen address. It replaces a
// missing or wildcard host by this machine's host name.
func advertisedAddr(listen string) (string, error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", err
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		if host, err = os.Hostname(); err != nil {
			return "", err
		}
	}
	return net.JoinHostPort(host, port), nil
}

// logger returns the logger that --log-level and --log-format describe.
func (s *settings) logger(a *cli.App) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(s.logLevel)); err != nil {
		return nil, cli.Usagef("--log-level: %q is not debug, info, warn or error", s.logLevel)
	}
	options := &slog.HandlerOptions{Level: level}
	switch s.logFormat {
	case "text":
		return slog.New(slog.NewTextHandler(a.Stderr, options)), nil // the text handler escapes control characters
	case "json":
		return slog.New(slog.NewJSONHandler(cli.JSONWriter{W: a.Stderr}, options)), nil
	}
	return nil, cli.Usagef("--log-format: %q is neither text nor json", s.logFormat)
}
