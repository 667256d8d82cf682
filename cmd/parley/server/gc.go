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

// Values for debug.SetGCPercent, with a small and with a large live heap.
const (
	defaultGCPercent = 100
	tightGCPercent   = 40
)

// tuneGC lowers the GC percentage while the live heap exceeds a tenth of GOMEMLIMIT, until ctx is
// done. By default Go lets the heap grow to twice its live size, but a container also needs that
// memory for the page cache and socket buffers. It does nothing if there is no memory limit or if
// GOGC is set.
func tuneGC(ctx context.Context) {
	limit := debug.SetMemoryLimit(-1)
	if limit == math.MaxInt64 || os.Getenv("GOGC") != "" {
		return
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for percent := defaultGCPercent; pause.For(ctx, time.Second/4); {
		metrics.Read(live)
		wanted := defaultGCPercent
		if live[0].Value.Uint64() > uint64(limit/10) {
			wanted = tightGCPercent
		}
		if wanted != percent {
			percent = wanted
			debug.SetGCPercent(percent)
		}
	}
}
