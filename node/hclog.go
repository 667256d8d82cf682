package node

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/hashicorp/go-hclog"
)

// newRaftLogger returns a logger for hashicorp/raft that writes to log at level Debug. What
// operators need to know about Raft is logged by the reporter instead.
func newRaftLogger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off}) // only the sink below produces output
	l.RegisterSink(raftSink{log})
	return l
}

type raftSink struct{ log *slog.Logger }

// Accept implements hclog.SinkAdapter. It drops Raft's own debug lines, which are about single
// votes, transfers and lost heartbeats.
func (s raftSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	if level < hclog.Info || !s.log.Enabled(context.Background(), slog.LevelDebug) {
		return
	}
	attrs := make([]any, 0, len(args))
	for _, a := range args {
		switch v := a.(type) {
		case hclog.Format:
			a = fmt.Sprintf(fmt.Sprint(v[0]), v[1:]...)
		case fmt.Stringer: // format it now, because Raft may keep changing the value
			a = v.String()
		}
		attrs = append(attrs, a)
	}
	s.log.Debug("raft: "+msg, attrs...)
}
