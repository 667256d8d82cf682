package harness

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/parley-chat/parley/cmd/parley/server"
)

// runNode is `parley serve` with extra flags for internal settings, such as the checkpoint size.
// With them, a test soon reaches states that would otherwise take hours or gigabytes. It returns
// the exit status.
func runNode(args []string) int {
	s := server.DefaultSettings()
	f := flag.NewFlagSet("serve", flag.ExitOnError)
	f.StringVar(&s.Node.Name, "name", "", "")
	f.StringVar(&s.Node.Dir, "data", "", "")
	f.StringVar(&s.JoinSecret, "join-secret", os.Getenv("PARLEY_JOIN_SECRET"), "")
	f.BoolVar(&s.Node.Join, "join", false, "")
	f.StringVar(&s.Node.ClientAddr, "client-listen", "", "")
	f.StringVar(&s.PeerListen, "peer-listen", "", "")
	f.StringVar(&s.OpsListen, "ops-listen", "", "")
	f.StringVar(&s.IRCListen, "irc-listen", "", "")
	f.DurationVar(&s.CommandTimeout, "command-timeout", s.CommandTimeout, "")
	f.DurationVar(&s.IdleTimeout, "idle-timeout", 0, "")
	f.Func("web-origin", "", func(origin string) error { s.WebOrigins = append(s.WebOrigins, origin); return nil })
	f.Func("trusted-proxies", "", func(network string) error {
		p, err := netip.ParsePrefix(network)
		s.TrustedProxies = append(s.TrustedProxies, p)
		return err
	})
	f.BoolVar(&s.ClientPlaintext, "client-plaintext", false, "")
	f.BoolVar(&s.Open, "open", false, "")
	f.Func("members", "", func(members string) error {
		s.Peers = map[string]string{}
		for member := range strings.SplitSeq(members, ",") {
			name, addr, _ := strings.Cut(member, "=")
			s.Peers[name] = addr
		}
		return nil
	})

	n := &s.Node
	f.DurationVar(&n.HeartbeatTimeout, "heartbeat-timeout", n.HeartbeatTimeout, "")
	f.DurationVar(&n.SnapshotInterval, "snapshot-interval", 0, "")
	f.DurationVar(&n.CheckpointEvery, "checkpoint-every", 0, "")
	f.Int64Var(&n.CheckpointBytes, "checkpoint-bytes", 0, "")
	f.Int64Var(&n.LogStageBytes, "log-stage-bytes", 0, "")
	f.IntVar(&n.QueueBytes, "queue-bytes", 0, "")
	f.IntVar(&n.BatchCommands, "batch-commands", 0, "")
	f.IntVar(&n.InFlight, "entries-in-flight", 0, "")
	f.Uint64Var(&n.Limits.SessionBytes, "session-bytes", n.Limits.SessionBytes, "")
	f.Uint64Var(&n.Limits.DMHistory, "dm-history", n.Limits.DMHistory, "")
	f.Parse(args) // it exits
	s.ClientListen = n.ClientAddr

	// The admin socket serves this. heap?gc=1 collects garbage, too, but then builds a profile of some MB,
	// which a second collection may count as live heap.
	http.HandleFunc("GET /debug/pprof/gc", func(http.ResponseWriter, *http.Request) { runtime.GC() })

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	if err := server.Run(ctx, log, s); err != nil {
		fmt.Fprintln(os.Stderr, "parley:", err) // local.Node.LastLog looks for this prefix
		return 1
	}
	return 0
}
