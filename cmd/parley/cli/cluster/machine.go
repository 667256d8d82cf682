package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/node"
)

// These agree with the Debian package.
const (
	serviceName = "parley" // of the systemd unit, and of its user
	defaultData = "/var/lib/parley"
)

const (
	firstName = "n1" // of the node that 'parley init' or 'parley restore' makes

	// startTimeout is how long a node that systemd has started may take to find its leader.
	startTimeout = 2 * time.Minute
	defaultWait  = 10 * time.Minute
)

// machine is this machine, as 'parley init' and 'parley join' find and change it: the config file, the
// data directory and the service. Each step looks at what is there, so the commands can be repeated.
type machine struct {
	*cli.App
	address string        // --address
	wait    time.Duration // --wait

	// node has the settings of 'parley serve': those of the config file, and then those that the command
	// has chosen.
	node   *settings
	config *configFile
	admin  adminapi.Client

	member     string // the node's name in the data directory; "" if that has no cluster
	size       int    // the number of nodes that the data directory knows
	hasSystemd bool   // systemd runs, and has the unit
	running    bool   // the node answers on its admin socket

	mentionedNAT bool // printRecords says that only once
}

func (m *machine) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.address, "address", "",
		"`host` or host:port at which the other machines reach this one (default: an IP address of this machine)")
	cmd.Flags().DurationVar(&m.wait, "wait", defaultWait, "maximum `time` to wait for DNS and the certificate; 0 skips that")
}

// inspect reads the machine's state. It changes nothing.
func (m *machine) inspect(cmd *cobra.Command) (err error) {
	if other := cmd.Flag("config").Value.String(); other != "" && other != cli.DefaultConfig {
		return cli.Usagef("--config: the service reads %s, not %s: leave out the flag, and unset PARLEY_CONFIG",
			cli.DefaultConfig, other)
	}
	if m.wait < 0 {
		return cli.Usagef("--wait: %v must not be negative", m.wait)
	}
	if os.Geteuid() != 0 {
		return fmt.Errorf("only root can write %s and start the service: run the command with sudo", cli.DefaultConfig)
	}
	if err := m.loadConfig(cmd.Root()); err != nil {
		return err
	}
	name, nodes, err := node.StoredNodes(m.node.Node.Dir)
	if err != nil {
		return fmt.Errorf(`%w; see "Replace a node" in %s`, err, manual)
	}
	m.member, m.size = name, len(nodes.Nodes)
	state, err := systemctl(cmd.Context(), "show", "--property=LoadState", "--value")
	m.hasSystemd = err == nil && state == "loaded"
	if conn, err := net.Dial("unix", m.admin.Socket); err == nil {
		m.running = true
		conn.Close()
	}
	return nil
}

const manual = "/usr/share/doc/parley/docs/operations.md"

// loadConfig reads the config file into m.node, and adds the defaults of a machine for what the file
// does not say.
func (m *machine) loadConfig(root *cobra.Command) (err error) {
	if m.config, err = readConfigFile(cli.DefaultConfig); err != nil {
		return err
	}
	serve, _, err := root.Find([]string{"serve"}) // its flags are bound to m.node
	if err == nil && m.config.exists {
		err = cli.LoadFile(serve, cli.DefaultConfig)
	}
	if err != nil {
		return err
	}
	s := m.node
	if s.Node.Dir == "" {
		s.Node.Dir = defaultData
	}
	if !serve.Flags().Changed("client-listen") {
		s.ClientListen = ":443"
	}
	if s.AdminSocket == "" {
		s.AdminSocket = filepath.Join(s.Node.Dir, adminapi.SocketName)
	}
	m.admin = adminapi.Client{Socket: s.AdminSocket, Timeout: adminapi.Timeout}
	return nil
}

// setAddress gives the node its name, and its address for the other nodes: that of --address, or that
// in the config file, or the one from which this machine would connect to the given addresses.
func (m *machine) setAddress(name string, toward []string) error {
	s := m.node
	var own string
	var others []string
	for _, member := range s.members {
		if n, addr, _ := strings.Cut(strings.TrimSpace(member), "="); n == name || n == s.Node.Name {
			own = addr
		} else {
			others = append(others, member)
		}
	}
	_, port, _ := net.SplitHostPort(s.PeerListen) // check reports a bad one
	switch {
	case m.address != "":
		var err error
		if own, err = parseAddress(m.address, port); err != nil {
			return cli.Usagef("--address: %w", err)
		}
	case own == "":
		ip, ok := guessAddress(toward)
		if !ok {
			return errors.New("this machine has no IP address other than loopback: connect it, or give one with --address")
		}
		own = net.JoinHostPort(ip.String(), port)
	}
	s.Node.Name, s.members = name, append(others, name+"="+own)
	return s.check()
}

// peerAddr returns the host and port at which the other nodes reach this one.
func (m *machine) peerAddr() string { return m.node.Peers[m.node.Node.Name] }

// writeConfig brings the config file in line with m.node, and reports whether that has changed it.
func (m *machine) writeConfig() (changed bool, err error) {
	s, c := m.node, m.config
	c.set("name", s.Node.Name)
	c.set("members", s.members)
	c.setDefault("data", s.Node.Dir)
	c.setDefault("admin-socket", s.AdminSocket)
	c.setDefault("client-listen", s.ClientListen)
	if s.Domain != "" { // a cluster that init has not made may have none
		_, port, _ := net.SplitHostPort(s.ClientListen)
		servers := []string{net.JoinHostPort(s.Domain, port)}
		if old := c.get("domain"); old != nil && old != s.Domain {
			c.set("servers", servers)
		}
		c.set("domain", s.Domain)
		if s.ACME != server.DefaultACME || c.get("acme") != nil {
			c.set("acme", s.ACME)
		}
		c.setDefault("servers", servers)
		c.setDefault("tls", !s.ClientPlaintext)
	}
	// Without this, a node that has lost its data would silently begin a second cluster under the same domain.
	if s.Node.Join {
		c.set("join", true)
	}
	return c.save()
}

// freePorts stops a service that is failing or waiting, and checks that nothing else has the node's ports.
func (m *machine) freePorts(ctx context.Context) error {
	if m.hasSystemd && m.config.exists {
		if _, err := systemctl(ctx, "stop"); err != nil {
			return err
		}
		m.running = false
	}
	for _, port := range []struct{ addr, advice string }{
		{m.node.ClientListen, "Parley needs it for clients, and for its certificate"},
		{m.node.PeerListen, `or add peer-listen = ":7001" to ` + cli.DefaultConfig},
		{m.node.OpsListen, `or add ops-listen = "127.0.0.1:8081" to ` + cli.DefaultConfig},
	} {
		ln, err := net.Listen("tcp", port.addr)
		if errors.Is(err, syscall.EADDRINUSE) {
			_, number, _ := net.SplitHostPort(port.addr)
			return fmt.Errorf("port %s is in use: stop the program that 'ss -ltnp sport = :%[1]s' shows; %s", number, port.advice)
		}
		if err != nil {
			return fmt.Errorf("%w: correct the address in %s", err, cli.DefaultConfig)
		}
		ln.Close()
	}
	return nil
}

// makeDataDir creates a data directory if it is missing, and gives it to the service's user if that
// exists and this process is root.
func makeDataDir(dir string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	uid, gid, ok := serviceUser()
	info, err := os.Stat(dir)
	if err != nil || !ok || os.Geteuid() != 0 || int(info.Sys().(*syscall.Stat_t).Uid) == uid {
		return err
	}
	if dir == defaultData { // a directory that the operator has chosen may have other files, too
		if err := chownContents(dir, uid, gid); err != nil {
			return err
		}
	}
	return os.Chown(dir, uid, gid) // last, so that an interrupted call is repeated in full
}

// chownContents changes the owner of everything below dir. It follows no symbolic links.
func chownContents(dir string, uid, gid int) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		return root.Lchown(path, uid, gid)
	})
}

// serviceUser returns the IDs of the user that the package has created, if it has.
func serviceUser() (uid, gid int, ok bool) {
	u, err := user.Lookup(serviceName)
	if err != nil {
		return 0, 0, false
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	return uid, gid, uidErr == nil && gidErr == nil
}

// start writes the config file, and makes sure that the node runs with it, also after a reboot.
func (m *machine) start(ctx context.Context) error {
	changed, err := m.writeConfig()
	if err != nil {
		return err
	}
	if changed {
		fmt.Fprintf(m.Stderr, "Wrote %s.\n", cli.DefaultConfig)
	}
	needsStart := changed || !m.running
	if !m.hasSystemd {
		if needsStart {
			return m.explainManualStart()
		}
		return nil
	}
	if needsStart {
		fmt.Fprintf(m.Stderr, "Starting the service %s.\n", serviceName)
		if _, err := systemctl(ctx, "restart"); err != nil {
			return fmt.Errorf("%w; %s", err, seeLog)
		}
	}
	_, err = systemctl(ctx, "enable")
	return err
}

const seeLog = "'journalctl -u " + serviceName + "' shows the log of the node; then run this command again"

// explainManualStart prints how to run the node without systemd, and returns an error, because the
// command cannot go on until that is done.
func (m *machine) explainManualStart() error {
	command := "parley serve"
	if _, _, ok := serviceUser(); ok {
		command = "setpriv --reuid " + serviceName + " --regid " + serviceName + " --init-groups " +
			"--inh-caps +net_bind_service --ambient-caps +net_bind_service " + command
	}
	verb := "Start"
	if m.running {
		verb = "Stop the node, and start"
	}
	fmt.Fprintf(m.Stdout, "\nThis machine has no systemd, or no unit %s. %s the node with this command,\n"+
		"under a service manager that restarts it:\n\n    %s\n\n", serviceName, verb, command)
	return errors.New("not finished: start the node, and then run this command again")
}

// systemctl runs that program for the node's unit, and returns its output.
func systemctl(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "systemctl", append(args, serviceName)...)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	text := strings.Join(strings.Fields(string(out)), " ")
	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		return "", fmt.Errorf("systemctl %s %s has failed (%w): %s", args[0], serviceName, err, strings.TrimSuffix(text, "."))
	}
	return text, nil
}

// awaitStatus polls the node's status until missing returns nothing, and returns that status. Otherwise
// missing says what there is to wait for.
func (m *machine) awaitStatus(ctx context.Context, limit time.Duration, missing func(adminapi.ClusterStatus) []string) (
	status adminapi.ClusterStatus, err error,
) {
	err = m.await(ctx, limit, func(ctx context.Context) []string {
		var err error
		if status, err = m.admin.Status(ctx); err != nil {
			return []string{"the node does not answer; " + seeLog}
		}
		return missing(status)
	})
	return status, err
}

// missingLeader is an argument for awaitStatus.
func missingLeader(status adminapi.ClusterStatus) []string {
	if cli.LeaderOf(status.Members) == "" {
		return []string{"the node has no leader yet ('parley status' says why)"}
	}
	return nil
}

// emptyDataAdvice says how to make this machine ready for another cluster.
func (m *machine) emptyDataAdvice() string {
	return fmt.Sprintf("'systemctl stop %s; mv -T %s %[2]s.old'", serviceName, m.node.Node.Dir)
}
