package loadtest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

const benchHelp = `Bench measures how fast a cluster is for clients that use the client library. Sessions,
deduplication and acknowledgements are on. Bench creates users and deletes them at the end,
also after Ctrl-C.

--mode says what is measured:

  send   messages, until the cluster acknowledges them. Nobody reads the mail. Bench
         acknowledges it over another connection, so that no mailbox fills up
  e2e    messages, until a reader has them. Each mailbox has a reader with a connection of
         its own. --reader-servers connects the readers to other nodes
  room   messages to one room with --members, until the last member has them. Each member has a
         connection of its own, and acknowledges nothing, because a room keeps its messages
  mixed  four messages as in send, then a page of up to 10 unread messages
  idle   connections that do nothing: the time to make one, and how many stay for
         --duration. With --ops also the memory that each one needs
  list   pages of the list of users

There are --senders connections. Each has --window pending commands. With --window 1, a sender
waits for each answer before it sends the next command.

With --rate, each command has a time at which it is due. Its latency counts from that time, also
if it was sent later because the cluster was slow. 'behind' counts the commands that were due
and not sent before the end.

The rate counts what was completed after the warm-up. The latencies are those of the commands
that were begun after it.

Exit status: 0 measured, 1 failed, 2 wrong usage, 3 no answer, 130 interrupted. After an
interruption, bench prints what it has measured.`

const benchExample = `  parley bench --senders 1 --window 1
  parley bench --rate 5000 --duration 1m
  parley bench --mode e2e --senders 1 --window 1 --users 1
  parley bench --mode idle --senders 10000 --ops 127.0.0.1:8080`

// benchCmd implements 'parley bench'.
type benchCmd struct {
	*cli.App
	cli.Remote
	cfg           bench.Config
	mode          string
	size          uint64
	readerServers []string
	ops           []string
	cpuProfile    string
	json          bool
}

func newBenchCmd(a *cli.App) *cobra.Command {
	b := &benchCmd{App: a}
	cmd := &cobra.Command{
		Use:     "bench",
		Short:   "Measure how fast a cluster is",
		Long:    benchHelp,
		Example: benchExample,
		Args:    cli.ExactArgs(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return b.run(cmd) },
	}
	b.Remote.AddFlags(cmd, "maximum `time` to wait for the cluster before and after the load")
	f := cmd.Flags()
	f.StringVar(&b.mode, "mode", "send", "`what` to measure: send, e2e, room, mixed, idle or list")
	f.IntVar(&b.cfg.Senders, "senders", 16, "`number` of senders, each with a connection; idle: of connections")
	f.IntVar(&b.cfg.Window, "window", 16, "`number` of pending commands of each sender")
	cli.SizeVar(f, &b.size, "size", 100, "bytes of a message")
	f.IntVar(&b.cfg.Users, "users", 64, "`number` of mailboxes")
	f.IntVar(&b.cfg.Users, "members", 64, "room: `number` of members")
	f.DurationVar(&b.cfg.Duration, "duration", 10*time.Second, "measure for this `time`")
	f.DurationVar(&b.cfg.Warmup, "warmup", 2*time.Second, "run the load for this `time` before that")
	f.Float64Var(&b.cfg.Rate, "rate", 0, "commands per second of all senders together (0 = as fast as possible)")
	f.StringVar(&b.cfg.Pattern, "pattern", "", "list: only users that match this regular `expression` (RE2)")
	f.IntVar(&b.cfg.Page, "page", 0, "list: maximum of `names` in a page (0 = the maximum of the cluster)")
	f.StringSliceVar(&b.readerServers, "reader-servers", nil,
		"e2e: connect the readers to the nodes with these client `addresses`")
	f.StringSliceVar(&b.ops, "ops", nil, "report the memory of the nodes with these ops `addresses`")
	f.StringVar(&b.cpuProfile, "cpu-profile", "", "write a CPU profile of bench itself to this `file`")
	f.BoolVar(&b.json, "json", false, "print the result as one JSON object")
	return cmd
}

// check validates the flags and copies them into b.cfg. given reports whether a flag was set.
func (b *benchCmd) check(given func(flag string) bool) error {
	b.cfg.Mode = bench.Mode(b.mode)
	b.cfg.Size = int(b.size)
	b.cfg.Timeout = b.Timeout
	known := false
	var modes []string
	for _, m := range bench.Modes() {
		known = known || m == b.cfg.Mode
		modes = append(modes, string(m))
	}
	switch {
	case !known:
		return cli.Usagef("--mode: %q is none of %s", b.mode, strings.Join(modes, ", "))
	case b.cfg.Senders < 1 || b.cfg.Senders > bench.MaxSenders:
		return cli.Usagef("--senders: %d must be 1 to %d", b.cfg.Senders, bench.MaxSenders)
	case b.cfg.Window < 1 || b.cfg.Window > bench.MaxWindow:
		return cli.Usagef("--window: %d must be 1 to %d", b.cfg.Window, bench.MaxWindow)
	case b.size < 1 || b.size > cli.MaxText:
		return cli.Usagef("--size: %d must be 1 to %d", b.size, cli.MaxText)
	case b.cfg.Mode.HasReaders() && b.size < bench.MinE2EBytes:
		return cli.Usagef("--size: %d must be at least %d with --mode %s", b.size, bench.MinE2EBytes, b.mode)
	case b.cfg.Users < 1 || b.cfg.Users > 10_000_000:
		return cli.Usagef("--users: %d must be 1 to 10000000", b.cfg.Users)
	case b.cfg.Mode.HasReaders() && b.cfg.Users > bench.MaxSenders:
		return cli.Usagef("--users, --members: %d must be at most %d with --mode %s, because each one needs a connection",
			b.cfg.Users, bench.MaxSenders, b.mode)
	case b.cfg.Duration <= 0:
		return cli.Usagef("--duration: %v must be more than 0", b.cfg.Duration)
	case b.cfg.Warmup < 0:
		return cli.Usagef("--warmup: %v must not be negative", b.cfg.Warmup)
	case !(b.cfg.Rate >= 0 && b.cfg.Rate <= 1e9) || b.cfg.Rate > 0 && float64(b.cfg.Senders)/b.cfg.Rate > math.MaxInt32:
		return cli.Usagef("--rate: %v must be a number of commands per second, or 0", b.cfg.Rate)
	case b.cfg.Page < 0:
		return cli.Usagef("--page: %d must not be negative", b.cfg.Page)
	}
	for flag, modes := range map[string]string{
		"pattern":        "list",
		"page":           "list",
		"reader-servers": "e2e room",
		"members":        "room",
		"rate":           "send e2e room mixed list",
		"window":         "send e2e room mixed list",
		"size":           "send e2e room mixed",
		"users":          "send e2e mixed list",
		"warmup":         "send e2e room mixed list",
	} {
		if given(flag) && !strings.Contains(modes, b.mode) {
			return cli.Usagef("--%s has no effect with --mode %s", flag, b.mode)
		}
	}
	return nil
}

func (b *benchCmd) run(cmd *cobra.Command) (err error) {
	if err := b.check(func(flag string) bool { return cmd.Flag(flag).Changed }); err != nil {
		return err
	}
	if err := b.setDialers(); err != nil {
		return err
	}
	if b.cpuProfile != "" {
		stop, startErr := startCPUProfile(b.cpuProfile)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	debug.SetGCPercent(400) // collect less often, to leave the CPU to nodes on the same machine
	progress := cli.NewStatusLine(b.Stderr)
	progress.Set("connecting")
	b.cfg.Progress = func(p bench.Point) { progress.Set(progressLine(b.cfg, p)) }
	report, err := bench.Run(cmd.Context(), b.cfg)
	progress.Clear()
	if report.Done > 0 || report.Errors > 0 {
		if printErr := b.print(report); printErr != nil {
			return printErr
		}
	}
	for _, problem := range report.Problems {
		fmt.Fprintf(b.Stderr, "%s\n", cli.Escape(problem))
	}
	return err
}

// setDialers sets the callbacks in b.cfg that open connections and measure the nodes' memory.
func (b *benchCmd) setDialers() error {
	dial, err := b.dialer(&b.Remote, false)
	if err != nil {
		return err
	}
	b.cfg.Dial = dial
	if len(b.readerServers) > 0 {
		readers := b.Remote
		readers.Servers = b.readerServers
		if b.cfg.DialReader, err = b.dialer(&readers, true); err != nil {
			return err
		}
	}
	if len(b.ops) > 0 {
		b.cfg.Memory = func(ctx context.Context) ([]bench.Memory, error) { return nodesMemory(ctx, b.ops) }
	}
	return nil
}

// dialer returns a function that creates clients for r. With anyNode, they stay with whichever node
// they reach instead of following the leader. It dials once to report invalid flags early.
func (b *benchCmd) dialer(r *cli.Remote, anyNode bool) (bench.Dial, error) {
	probe, err := r.Dial(nil)
	if err != nil {
		return nil, err
	}
	probe.Close()
	return func(connected func(bool)) (bench.Client, error) {
		return r.Dial(func(cfg *client.Config) {
			cfg.Any = anyNode
			cfg.Window = max(b.cfg.Window, 1024)
			if connected == nil {
				return
			}
			cfg.Events = func(e client.Event) {
				switch e.Kind {
				case client.Connected:
					connected(true)
				case client.Lost:
					connected(false)
				}
			}
		})
	}, nil
}

// startCPUProfile starts a CPU profile of this process.
func startCPUProfile(file string) (stop func() error, err error) {
	f, err := os.Create(file)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}
