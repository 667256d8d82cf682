package loadtest

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// residentMetric is the Prometheus metric for a process's resident set size.
const residentMetric = "process_resident_memory_bytes"

// nodesMemory returns the memory of the nodes with these ops addresses.
func nodesMemory(ctx context.Context, addrs []string) ([]bench.Memory, error) {
	var all []bench.Memory
	for _, addr := range addrs {
		n, err := residentMemory(ctx, addr)
		if err != nil {
			return nil, fmt.Errorf("memory of %s: %w", addr, err)
		}
		all = append(all, bench.Memory{Node: addr, Bytes: n})
	}
	return all, nil
}

func residentMemory(ctx context.Context, addr string) (int64, error) {
	page, err := local.Get(ctx, nil, addr, "/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(page) {
		if value, ok := strings.CutPrefix(line, residentMetric+" "); ok {
			n, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			return int64(n), err
		}
	}
	return 0, fmt.Errorf("/metrics has no %s", residentMetric)
}
