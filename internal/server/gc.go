package server

import (
	"context"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

// tuneGC collects garbage more often while the node uses much of its memory limit, until ctx ends. Go
// lets the heap grow to twice of what is used. The container needs that memory for files and connections.
func tuneGC(ctx context.Context) {
	limit := debug.SetMemoryLimit(-1)
	if limit == math.MaxInt64 || os.Getenv("GOGC") != "" {
		return
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for percent := 100; pause.For(ctx, time.Second/4); {
		metrics.Read(live)
		wanted := 100
		if live[0].Value.Uint64() > uint64(limit/10) {
			wanted = 40
		}
		if wanted != percent {
			percent = wanted
			debug.SetGCPercent(percent)
		}
	}
}
