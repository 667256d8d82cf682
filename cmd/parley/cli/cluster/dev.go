package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/demo"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// devCluster implements 'parley dev', which runs and supervises a cluster on this machine.
type devCluster struct {
	*cli.App
	cfg          local.Config
	startTimeout time.Duration
	restartAfter time.Duration
	share        bool
	withDemo     bool
	ircPort      int

	exits chan local.Exit
	demo  *demo.Demo // nil without --demo
}

func newDevCmd(a *cli.App) *cobra.Command {
	d := &devCluster{App: a}
	cmd := &cobra.Command{
		Use:         "dev [-- SERVE-FLAG...]",
		Annotations: map[string]string{cli.IgnoresDefaultConfig: ""},
		Short:       "Run a whole cluster on this machine",
		Long: `Dev runs a cluster on this machine. Each node is a 'parley serve' process. Data
and logs are in --dir. Dev prints a line for each node, and a line that
starts with 'ready' when the cluster can be used. It has the link to the web client.

Kill a node and see what happens: dev starts it again after --restart-after. Ctrl-C
stops all nodes. The next start with the same --dir continues with the same data.

With --demo, three simulated people work on an incident in the room #incident. Whoever
joins it is put on call, is paged by an alert, and sees it resolved. The demo needs a
--dir that is new, or that an earlier demo has made.

Every node gets --config and the flags after --, as in 'parley dev -- --max-users 10'.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); len(args) > 0 && dash != 0 {
				return cli.Usagef("%s: unexpected argument %q; flags for the nodes must be after --", cmd.CommandPath(), args[0])
			}
			if file := cmd.Flag("config").Value.String(); file != "" {
				args = append([]string{"--config", file}, args...)
			}
			d.cfg.Args = args
			return d.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.IntVar(&d.cfg.Nodes, "nodes", 3, "`number` of nodes")
	f.StringVar(&d.cfg.Dir, "dir", "parley-data", "`directory` for data and logs")
	f.IntVar(&d.cfg.ClientPort, "client-port", 3000,
		"client `port` of the first node; the next nodes have the next ports (0 = any free ports)")
	f.IntVar(&d.cfg.PeerPort, "peer-port", 7000, "peer `port` of the first node (0 = any free ports)")
	f.IntVar(&d.cfg.OpsPort, "ops-port", 8080, "ops `port` of the first node (0 = any free ports)")
	f.IntVar(&d.ircPort, "irc-port", 6667,
		"IRC `port` of the first node (0 = any free ports); a port in use is left out")
	f.BoolVar(&d.withDemo, "demo", false, "start with an incident room: people, a graph, and an alert that pages you")
	f.BoolVar(&d.share, "share", false, "let everybody on the local network join, for example with a phone")
	f.DurationVar(&d.startTimeout, "start-timeout", time.Minute, "maximum `time` until the cluster is ready")
	f.DurationVar(&d.restartAfter, "restart-after", time.Second,
		"start a dead node again after this `time` (0 = never)")
	return cmd
}

func (d *devCluster) run(ctx context.Context) error {
	if d.cfg.Nodes < 1 || d.cfg.Nodes > 99 {
		return cli.Usagef("--nodes: %d is out of range: it must be from 1 to 99", d.cfg.Nodes)
	}
	isNew, err := d.checkDir()
	if err != nil {
		return err
	}
	if d.share {
		if d.cfg.ClientHost, err = networkAddress(); err != nil {
			return err
		}
	}
	// Sends never block, because a node is restarted only after its previous exit was received.
	d.exits = make(chan local.Exit, 2*d.cfg.Nodes)
	d.cfg.OnExit = func(e local.Exit) { d.exits <- e }
	c, err := local.New(d.cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.CheckPorts(); err != nil {
		return fmt.Errorf("%w; is another cluster running? "+
			"Choose other ports with --client-port, --peer-port and --ops-port", err)
	}
	if err := d.findIRCPorts(c); err != nil {
		return err
	}
	if d.withDemo && isNew {
		if err := demo.Create(d.cfg.Dir); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes() {
		if err := d.start(n); err != nil {
			return err
		}
	}
	err = d.awaitReady(ctx, c)
	if d.demo != nil {
		defer d.demo.Close()
	}
	if err != nil {
		if ctx.Err() != nil { // Ctrl-C
			return d.stop(c)
		}
		return err
	}
	var playing sync.WaitGroup
	if d.demo != nil {
		playing.Go(func() { d.demo.Run(ctx, d.reportDemoError) })
	}
	d.supervise(ctx, c)
	playing.Wait()
	return d.stop(c)
}

func (d *devCluster) reportDemoError(err error) {
	fmt.Fprintf(d.Stderr, "parley: demo: %s\n", cli.Escape(err.Error()))
}

// checkDir reports whether the directory has no cluster yet. It returns an error if it has one with
// another number of nodes: more nodes would not belong to the cluster, and fewer could lack a majority.
// With --demo, it also refuses a cluster that is not a demo.
func (d *devCluster) checkDir() (isNew bool, err error) {
	entries, err := os.ReadDir(d.cfg.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	nodeDir := regexp.MustCompile(`^n[0-9]+$`)
	found := 0
	for _, e := range entries {
		if e.IsDir() && nodeDir.MatchString(e.Name()) {
			found++
		}
	}
	if found == 0 {
		return true, nil
	}
	if d.withDemo {
		if err := demo.Check(d.cfg.Dir); err != nil {
			return false, err
		}
	}
	if found != d.cfg.Nodes {
		return false, fmt.Errorf("%s has a cluster of %d nodes: use --nodes %d or another --dir", d.cfg.Dir, found, found)
	}
	return false, nil
}

// findIRCPorts chooses the addresses for IRC clients. Other IRC servers often run on the usual
// ports, so the cluster starts without those that are in use.
func (d *devCluster) findIRCPorts(c *local.Cluster) error {
	taken := map[int]bool{}
	for i, n := range c.Nodes() {
		host, _, err := net.SplitHostPort(n.Client)
		if err != nil {
			return err
		}
		port := d.ircPort + i
		if d.ircPort == 0 {
			if port, err = local.FreePort(host, taken); err != nil {
				return err
			}
			taken[port] = true
		}
		addr := net.JoinHostPort(host, strconv.Itoa(port))
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			fmt.Fprintf(d.Stderr, "parley: %s serves no IRC clients, choose another --irc-port: %s\n",
				n.Name, cli.Escape(err.Error()))
			continue
		}
		ln.Close()
		n.IRC = addr
	}
	return nil
}

// start starts a node and prints its addresses.
func (d *devCluster) start(n *local.Node) error {
	if err := n.Start("--kill-button"); err != nil {
		return err
	}
	irc := ""
	if n.IRC != "" {
		irc = " irc " + n.IRC
	}
	_, err := fmt.Fprintf(d.Stdout, "node %s pid %d client %s peer %s ops %s%s\n",
		n.Name, n.PID(), n.Client, n.Peer, n.Ops, irc)
	return err
}

// awaitReady waits until all nodes follow a leader, starts the demo if there is one, and prints the line
// that begins with "ready".
func (d *devCluster) awaitReady(ctx context.Context, c *local.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, d.startTimeout)
	defer cancel()
	if err := c.WaitReady(ctx); err != nil {
		return fmt.Errorf("%w (logs are in %s)", err, filepath.Join(d.cfg.Dir, "n*.log"))
	}
	link := "http://" + c.Servers()[0]
	if d.withDemo {
		var err error
		if d.demo, err = demo.Start(ctx, d.cfg.Dir, c.Servers()); err != nil {
			return fmt.Errorf("the demo cannot start: %w; leave out --demo, or use another --dir", err)
		}
		link += "/" + demo.Room
	}
	s, err := client.New(client.Config{Servers: c.Servers()})
	if err != nil {
		return err
	}
	defer s.Close()
	chat := programCommand() + " chat --servers " + strings.Join(c.Servers(), ",")
	status, err := cli.AwaitLeader(ctx, cli.StatusOf(s))
	if parley.CodeOf(err) == parley.CodeUnauthenticated { // only the leader's name is missing: each node has reported one
		_, err = fmt.Fprintf(d.Stdout, "ready: logins are required; open http://%s or try: %s\n", c.Servers()[0], chat)
		if d.share && err == nil {
			_, err = fmt.Fprintln(d.Stdout, "everybody on your network can open this link, and log in")
		}
		return err
	}
	if err == nil {
		err = cli.CheckQuorum(status.Members)
	}
	if err != nil {
		return fmt.Errorf("not ready: %w", err)
	}
	_, err = fmt.Fprintf(d.Stdout, "ready: %s leads; open %s or try: %s\n", cli.LeaderOf(status.Members), link, chat)
	if d.share && err == nil {
		_, err = fmt.Fprintln(d.Stdout, "everybody on your network can open this link, join, and read along")
	}
	return err
}

// programCommand returns the shell command that runs this program from the current directory. A plain
// "parley" is not enough, because people who try Parley for the first time do not have it in their PATH.
func programCommand() string {
	const source = "./cmd/parley"
	program := os.Args[0]
	_, err := os.Stat(source)
	if err == nil && strings.Contains(program, "/go-build") { // where 'go run' puts its binaries
		return "go run " + source
	}
	if needsQuotes.MatchString(program) {
		return "'" + strings.ReplaceAll(program, "'", `'\''`) + "'"
	}
	return program
}

// needsQuotes matches a character that may have a special meaning in a shell.
var needsQuotes = regexp.MustCompile(`[^\w./-]`)

// networkAddress returns the address of this machine for others on the local network.
func networkAddress() (string, error) {
	c, err := net.Dial("udp", "192.0.2.1:9") // TEST-NET-1; dialing UDP only picks a route and sends nothing
	if err != nil {
		return "", fmt.Errorf("--share needs a network: %w", err)
	}
	defer c.Close()
	host, _, err := net.SplitHostPort(c.LocalAddr().String())
	return host, err
}

// supervise reports nodes that exit and restarts them, until ctx is done. A node that keeps exiting
// soon after its start is restarted with exponential backoff.
func (d *devCluster) supervise(ctx context.Context, c *local.Cluster) {
	const soon, maxPause = 10 * time.Second, time.Minute
	pauses := map[*local.Node]time.Duration{}
	restart := make(chan *local.Node)
	for {
		select {
		case e := <-d.exits:
			pause := d.restartAfter
			if e.After < soon {
				pause = max(pause, min(2*pauses[e.Node], maxPause))
			}
			pauses[e.Node] = pause
			d.reportExit(e, pause)
			if d.restartAfter > 0 {
				time.AfterFunc(pause, func() {
					select {
					case restart <- e.Node:
					case <-ctx.Done():
					}
				})
			}
		case n := <-restart:
			if err := d.start(n); err != nil {
				fmt.Fprintf(d.Stderr, "parley: %s\n", cli.Escape(err.Error()))
			}
		case <-ctx.Done():
			return
		}
	}
}

// reportExit prints why a node has exited, and when it will be restarted.
func (d *devCluster) reportExit(e local.Exit, pause time.Duration) {
	how := "exited"
	next := "not starting it again"
	if e.Err != nil {
		how = "exited: " + e.Err.Error()
	}
	if d.restartAfter > 0 {
		next = fmt.Sprintf("starting it again in %v", pause)
	}
	fmt.Fprintf(d.Stderr, "node %s pid %d %s; %s\n", e.Node.Name, e.PID, how, next)
	if e.Err != nil && e.Err.Error() != "signal: killed" {
		fmt.Fprintf(d.Stderr, "  last line of %s: %s\n", e.Node.Log, cli.Escape(e.Node.LastLog()))
	}
}

// stop shuts all nodes down gracefully.
func (d *devCluster) stop(c *local.Cluster) error {
	fmt.Fprintln(d.Stderr, "stopping")
	return c.Stop(context.Background())
}
