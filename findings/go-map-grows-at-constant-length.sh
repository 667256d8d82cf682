#!/usr/bin/env bash
# Go 1.26: a map of constant length keeps growing if one entry is deleted for each new one.
#
# This map of 4,096 entries takes 0.4 MB when it becomes full, about 2.5 MB after two million insertions, and 5.6 MB
# after 17 million. Copy such a map from time to time, as package internal/evict does.
#
# Output seen:
#   4096 entries, more than four times the memory: true
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"fmt"
	"runtime"
)

func liveHeap() uint64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}

func main() {
	const limit = 4096
	empty := liveHeap()
	m := make(map[[4]int]int)
	for i := range limit {
		m[[4]int{i}] = i
	}
	full := liveHeap() - empty
	for i := limit; i < 2_000_000; i++ {
		for key := range m {
			delete(m, key)
			break
		}
		m[[4]int{i}] = i
	}
	later := liveHeap() - empty
	fmt.Println(len(m), "entries, more than four times the memory:", later > 4*full)
}
GO
go mod init finding > /dev/null 2>&1
go run . | tee seen
diff seen - <<'EOF'
4096 entries, more than four times the memory: true
EOF
