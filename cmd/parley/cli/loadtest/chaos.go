package loadtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/bench/load"
	"github.com/parley-chat/parley/cmd/parley/chaos"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

const chaosHelp = `Chaos checks that a cluster keeps its promises while its nodes fail.

It starts a cluster on this machine. Senders and readers keep the cluster busy through the
client library. One node after the other fails and is repaired: the leader three times out of
four, otherwise another node. The next node fails when the previous one has caught up.

--fault says how nodes fail. Several faults take turns:

  kill    SIGKILL. The node starts again after --down
  freeze  SIGSTOP. The node resumes after --frozen
  term    SIGTERM. The node transfers leadership and exits. It starts again after --down
  cut     the node loses its network, and gets it back after --down. Needs --kill-cmd
  mixed   kill, freeze and term

At the end, all mail is read, and chaos compares what was sent with what arrived:

  lost        acknowledged, and not delivered
  duplicated  delivered again to a reader that had it already
  reordered   delivered in another order than sent, or than to another reader
  phantom     delivered, but never sent, or refused before

A message without an answer may be delivered once or not at all.

The write gap (gap_ms) is the time without an acknowledgement. It begins just before a leader
fails. It ends with the first acknowledgement of a message that was sent after the failure.
With term and with --kill-cmd, the node works on for a while. There, the write gap is the
longest time without any acknowledgement. Failures of other nodes have no write gap.

With --servers, the load goes to a running cluster. --kill-cmd makes its nodes fail, and
--repair-cmd repairs them. Both are shell commands. They get the name of the node as $1 and
PARLEY_NODE, and the fault as $2 and PARLEY_FAULT.

Exit status: 0 all promises were kept; 1 a message was lost, duplicated, reordered or made up,
or the cluster did not recover; 2 wrong usage.`

const chaosExample = `  parley chaos
  parley chaos --fault mixed --kills 50 --duration 10m --json
  parley chaos --steady --duration 30m --rate 0 --burners 24`

// chaosCmd implements 'parley chaos'.
type chaosCmd struct {
	*cli.App
	cli.Remote
	cfg                chaos.Config
	nodes              int
	faults             []string
	burners            int
	dir                string
	killCmd, repairCmd string
	irc                bool
	json               bool
}

func newChaosCmd(a *cli.App) *cobra.Command {
	c := &chaosCmd{App: a}
	cmd := &cobra.Command{
		Use:         "chaos",
		Annotations: map[string]string{cli.IgnoresDefaultConfig: ""},
		Short:       "Make nodes fail under load, and check that no message is lost, duplicated or reordered",
		Long:        chaosHelp,
		Example:     chaosExample,
		Args:        cli.ExactArgs(),
		RunE:        func(cmd *cobra.Command, _ []string) error { return c.run(cmd.Context()) },
	}
	f := cmd.Flags()
	f.IntVar(&c.nodes, "nodes", 3, "`number` of nodes to start")
	f.DurationVar(&c.cfg.Duration, "duration", time.Minute, "run the load for this `time`")
	f.StringSliceVar(&c.faults, "fault", []string{string(chaos.Kill)},
		"how nodes fail: kill, freeze, term, cut or mixed; several `faults` take turns")
	_ = cmd.RegisterFlagCompletionFunc("fault", completeFaults) // fails only for an unknown flag
	f.BoolVar(&c.cfg.OnlyLeaders, "only-leaders", false, "make only leaders fail")
	f.IntVar(&c.cfg.Kills, "kills", 0, "end the load after this `number` of failures (0 = only --duration counts)")
	f.DurationVar(&c.cfg.KillEvery, "kill-every", 5*time.Second,
		"`time` from one failure to the next; longer if a node needs longer to catch up")
	f.DurationVar(&c.cfg.Down, "down", time.Second, "`time` until a failed node is repaired")
	f.DurationVar(&c.cfg.Frozen, "frozen", 3*time.Second, "`time` until a frozen node resumes")
	f.BoolVar(&c.cfg.Steady, "steady", false, "make no node fail; then any election is an error")
	f.IntVar(&c.burners, "burners", 0, "`number` of processes that keep CPUs busy meanwhile")
	f.IntVar(&c.cfg.Senders, "senders", 8, "`number` of senders, and of mailboxes with a reader each")
	f.IntVar(&c.cfg.Rooms, "rooms", 4,
		"`number` of rooms, with all readers as members; a quarter of the messages go there")
	f.Float64Var(&c.cfg.Rate, "rate", 2000, "messages per second of all senders together (0 = as fast as possible)")
	f.DurationVar(&c.cfg.Timeout, "patience", time.Minute,
		"maximum `time` for the cluster to recover, and to deliver all mail at the end")
	f.StringVar(&c.dir, "dir", "",
		"keep data and logs of the nodes in this `directory` (default: a temporary one, kept only after a failure)")
	f.StringSliceVar(&c.Servers, "servers", nil, "use the running cluster with these client `addresses`")
	f.StringVar(&c.killCmd, "kill-cmd", "", "with --servers: shell `command` that makes node $1 fail")
	f.StringVar(&c.repairCmd, "repair-cmd", "",
		"with --servers: shell `command` that repairs node $1 (default: it recovers by itself)")
	f.BoolVar(&c.TLS, "tls", false, "with --servers: use TLS and trust the system's authorities")
	f.StringVar(&c.CA, "ca", "", "with --servers: use TLS and trust the authorities in this `file`")
	f.BoolVar(&c.irc, "irc", false, "senders and readers use IRC; then each sends 20 messages per second at most")
	f.BoolVar(&c.json, "json", false, "print the result as one JSON object")
	return cmd
}

// check validates the flags and parses --fault.
func (c *chaosCmd) check() (err error) {
	if c.cfg.Faults, err = parseFaults(c.faults); err != nil {
		return err
	}
	for name, v := range map[string]time.Duration{
		"duration": c.cfg.Duration, "kill-every": c.cfg.KillEvery, "down": c.cfg.Down,
		"frozen": c.cfg.Frozen, "patience": c.cfg.Timeout,
	} {
		if v <= 0 {
			return cli.Usagef("--%s: %v must be more than 0", name, v)
		}
	}
	switch {
	case c.cfg.Senders < 1 || c.cfg.Senders > 1000:
		return cli.Usagef("--senders: %d must be 1 to 1000", c.cfg.Senders)
	case c.cfg.Rooms < 0 || c.cfg.Rooms > 100:
		return cli.Usagef("--rooms: %d must be 0 to 100", c.cfg.Rooms)
	case c.burners < 0 || c.burners > 1000:
		return cli.Usagef("--burners: %d must be 0 to 1000", c.burners)
	case c.cfg.Kills < 0:
		return cli.Usagef("--kills: %d must not be negative", c.cfg.Kills)
	case c.cfg.Rate < 0:
		return cli.Usagef("--rate: %v must not be negative", c.cfg.Rate)
	case len(c.Servers) > 0 && c.killCmd == "" && !c.cfg.Steady:
		return cli.Usagef("--servers needs --kill-cmd, which makes a node fail, or --steady")
	case len(c.Servers) == 0 && (c.killCmd != "" || c.repairCmd != ""):
		return cli.Usagef("--kill-cmd and --repair-cmd need --servers")
	case len(c.Servers) > 0 && c.irc:
		return cli.Usagef("--irc cannot be used with --servers")
	case len(c.Servers) == 0 && slices.Contains(c.cfg.Faults, chaos.Cut):
		return cli.Usagef("--fault: cut needs --servers and --kill-cmd")
	case len(c.Servers) == 0 && c.nodes < 3:
		return cli.Usagef("--nodes: %d must be at least 3, or no node may fail", c.nodes)
	}
	return nil
}

func (c *chaosCmd) run(ctx context.Context) (err error) {
	if err := c.check(); err != nil {
		return err
	}
	view := &chaosView{out: c.Stdout, duration: c.cfg.Duration}
	if c.json {
		view.out = c.Stderr
	}
	view.progress = cli.NewStatusLine(view.out)
	c.cfg.Events = view.event
	c.cfg.Dial = func() (load.Client, error) { return c.Dial(nil) }
	c.Timeout = c.cfg.Timeout
	deaths := func() error { return nil }
	failed := true
	if len(c.Servers) > 0 {
		c.cfg.Target = chaos.CommandTarget{KillCmd: c.killCmd, RepairCmd: c.repairCmd}
		c.cfg.SlowTarget = true
	} else {
		fmt.Fprintf(view.out, "starting %d nodes\n", c.nodes)
		var target *chaos.LocalTarget
		if target, err = chaos.StartTarget(ctx, c.dir, c.nodes, c.irc); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, target.Close(failed)) }()
		c.cfg.Target = target
		c.Servers = target.Servers()
		deaths = target.Deaths
		if c.irc {
			c.cfg.Dial = func() (load.Client, error) {
				client, err := c.Dial(nil)
				if err != nil {
					return nil, err
				}
				return chaos.NewIRCClient(client, target.Nodes()), nil
			}
		}
	}
	burning, err := startBurners(c.burners)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, burning.close()) }()

	report, err := chaos.Run(ctx, c.cfg)
	view.progress.Clear()
	err = errors.Join(err, deaths())
	if printErr := c.printVerdict(report, err); printErr != nil {
		return printErr
	}
	for _, problem := range report.Problems {
		fmt.Fprintf(c.Stderr, "%s\n", cli.Escape(problem))
	}
	if err == nil && !report.OK() {
		err = &cli.QuietError{Code: cli.ExitRefused}
	}
	failed = err != nil
	return err
}
