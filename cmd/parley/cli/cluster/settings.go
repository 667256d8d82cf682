package cluster

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/fsm"
)

// settings holds the flags of 'parley serve'. Most are stored directly in server.Settings; check
// and logger parse the others.
type settings struct {
	server.Settings
	members             []string
	trustedProxies      []string
	logLevel, logFormat string
	dmHistory           uint64
}

// flagGroups returns the flags in the groups in which the help text shows them.
func (s *settings) flagGroups() []*pflag.FlagSet {
	s.Settings = server.DefaultSettings()
	group := func(title string, add func(*pflag.FlagSet)) *pflag.FlagSet {
		f := pflag.NewFlagSet(title, pflag.ContinueOnError)
		f.SortFlags = false
		add(f)
		return f
	}
	return []*pflag.FlagSet{
		group("The node", s.addNode),
		group("Clients", s.addClients),
		group("Operators", s.addOperators),
		group("Limits, the same on every node", s.addLimits),
	}
}

func (s *settings) addNode(f *pflag.FlagSet) {
	f.StringVar(&s.Node.Name, "name", "", "`name` of this node, such as n1")
	f.StringVar(&s.Node.Dir, "data", "", "`directory` for the data of this node; created if missing")
	f.StringSliceVar(&s.members, "members", nil,
		"every node of the cluster as `name=host:port`, separated by commas; the port is that of --peer-listen")
	f.StringVar(&s.JoinSecret, "join-secret", "",
		"`secret` with which the nodes in --members create or join the cluster, at least 16 characters; "+
			"set it in the environment or the config file, where other users cannot see it")
	f.BoolVar(&s.Node.Join, "join", false, "add this node to an existing cluster; ignored if the node has data")
	f.StringVar(&s.PeerListen, "peer-listen", s.PeerListen, "`address` to listen on for the other nodes")
	f.DurationVar(&s.Node.HeartbeatTimeout, "heartbeat-timeout", s.Node.HeartbeatTimeout,
		"start an election after this `time`, plus the measured round trips, without a heartbeat from the leader; "+
			"raise it if hosts or disks stall")
}

func (s *settings) addClients(f *pflag.FlagSet) {
	f.StringVar(&s.Domain, "domain", "",
		"DNS `name` of the cluster, such as chat.example.org; the cluster gets a certificate for it and for its nodes")
	f.StringVar(&s.ACME, "acme", s.ACME,
		"with --domain: directory `URL` of the ACME authority, whose terms you accept, or none to order no certificate")
	f.StringVar(&s.ClientListen, "client-listen", s.ClientListen, "`address` to listen on for clients")
	f.StringVar(&s.Node.ClientAddr, "client-advertise", "",
		"`address` at which clients reach this node "+
			"(default: NAME.DOMAIN or the name of this host, and the port of --client-listen)")
	f.BoolVar(&s.ClientPlaintext, "client-plaintext", false,
		"serve clients without TLS: others on the network can read passwords and messages")
	f.BoolVar(&s.Open, "open", false,
		"let everybody use a new cluster, without a password or an invitation; an existing cluster keeps its policy")
	f.StringVar(&s.IRCListen, "irc-listen", "",
		"`address` to listen on for IRC clients without TLS, such as :6667 (default: none)")
	f.StringVar(&s.IRCTLSListen, "irc-tls-listen", "",
		"`address` to listen on for IRC clients with TLS, such as :6697 (default: none)")
	f.StringVar(&s.ClientCert, "client-cert", "",
		"`file` with the certificate to show to clients (default: that of the cluster, or a self-signed one)")
	f.StringVar(&s.ClientKey, "client-key", "", "`file` with the private key for --client-cert")
	f.StringSliceVar(&s.WebOrigins, "web-origin", nil,
		"further `address` at which browsers open the web client, such as https://chat.example.org; "+
			"needed for a proxy, and for a name other than those in --client-advertise")
	f.IntVar(&s.MaxConns, "max-conns", s.MaxConns, "maximum `number` of client connections to this node")
	f.StringSliceVar(&s.trustedProxies, "trusted-proxies", nil,
		"`addresses` and networks of load balancers, such as 10.0.0.5,10.1.0.0/16; "+
			"they may report a client's address with the PROXY protocol or X-Forwarded-For")
	f.BoolVar(&s.KillButton, "kill-button", false,
		"let people on this machine kill the node from the web client; for 'parley dev'")
	f.Lookup("kill-button").Hidden = true
	f.DurationVar(&s.CommandTimeout, "command-timeout", s.CommandTimeout,
		"maximum `time` that a client waits for an answer; then it gets an error")
}

func (s *settings) addOperators(f *pflag.FlagSet) {
	f.StringVar(&s.OpsListen, "ops-listen", s.OpsListen,
		"`address` to listen on for /metrics, /healthz, /readyz and /digest; they have no TLS and no login")
	f.StringVar(&s.AdminSocket, "admin-socket", "",
		"Unix `socket` for 'parley admin' on this host (default: admin.sock in --data)")
	f.DurationVar(&s.DrainTimeout, "drain-timeout", s.DrainTimeout,
		"maximum `time` to stop after SIGTERM: to finish commands and to transfer leadership")
	f.StringVar(&s.logLevel, "log-level", "info", "minimum `level` of log messages: debug, info, warn or error")
	f.StringVar(&s.logFormat, "log-format", "text", "`format` of the log on stderr: text or json")
}

func (s *settings) addLimits(f *pflag.FlagSet) {
	l := &s.Node.Limits
	f.Uint64Var(&l.Users, "max-users", l.Users, "maximum `number` of users; the last quarter needs an invitation")
	cli.SizeVar(f, &l.BodyBytes, "max-body", l.BodyBytes, "maximum `size` of a message")
	f.Uint64Var(&l.MailboxMessages, "max-mailbox-messages", l.MailboxMessages,
		"maximum `number` of unread messages in a mailbox; anonymous clients can fill three quarters of it")
	f.Uint64Var(&s.dmHistory, "dm-history", l.DMHistory,
		"`number` of direct messages to keep for each pair of users (0 = none, for fleets of bots)")
	cli.SizeVar(f, &l.MailBytes, "max-mail", l.MailBytes,
		"maximum `size` of all messages: half for unread ones, and half for the histories of rooms and direct messages")
	cli.SizeVar(f, &l.MailboxBytes, "max-mailbox-bytes", l.MailboxBytes,
		"maximum `size` of all unread messages in a mailbox; anonymous clients can fill three quarters of it")
}

// checkRanges checks that the numeric flags are within their ranges. It also converts --dm-history,
// whose 0 means "none", to the limit of package fsm, whose 0 means "default".
func (s *settings) checkRanges() error {
	s.Node.Limits.DMHistory = s.dmHistory
	if s.dmHistory == 0 {
		s.Node.Limits.DMHistory = fsm.NoDMHistory
	}
	l := s.Node.Limits
	return cmp.Or(
		inRange("heartbeat-timeout", s.Node.HeartbeatTimeout, 10*time.Millisecond, time.Minute),
		inRange("max-conns", s.MaxConns, 1, 10_000_000),
		inRange("command-timeout", s.CommandTimeout, time.Millisecond, time.Hour),
		inRange("drain-timeout", s.DrainTimeout, time.Millisecond, time.Hour),
		inRange("max-users", l.Users, 1, 1_000_000_000),
		inRange("max-body", cli.Size(l.BodyBytes), 1, 1<<20),
		inRange("max-mailbox-messages", l.MailboxMessages, 1, 1_000_000_000),
		inRange("dm-history", s.dmHistory, 0, 1_000_000),
		inRange("max-mail", cli.Size(l.MailBytes), 1, 1<<50),
		inRange("max-mailbox-bytes", cli.Size(l.MailboxBytes), 1, 1<<50),
	)
}

// inRange returns an error if the value of a flag is less than least or more than most.
func inRange[T cmp.Ordered](flag string, value, least, most T) error {
	if value < least || value > most {
		return cli.Usagef("--%s: %v is out of range: it must be from %v to %v", flag, value, least, most)
	}
	return nil
}

// groupedUsage returns a usage function that prints the flags in groups.
func groupedUsage(groups []*pflag.FlagSet) func(*cobra.Command) error {
	return func(cmd *cobra.Command) error {
		for _, g := range groups {
			fmt.Fprintf(cmd.OutOrStderr(), "%s:\n%s\n", g.Name(), g.FlagUsagesWrapped(100))
		}
		_, err := fmt.Fprintln(cmd.OutOrStderr(), "Flags can also come from the environment or from a file: see 'parley --help'.")
		return err
	}
}
