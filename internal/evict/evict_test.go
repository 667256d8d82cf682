package evict

import (
	"maps"
	"runtime"
	"testing"
)

func TestOnlyAFullMapLosesAnEntry(t *testing.T) {
	m := make(map[int]bool)
	for key := range 100 {
		m = Random(m, 3)
		m[key] = true
		if want := min(key+1, 3); len(m) != want {
			t.Fatalf("%d entries after %d insertions, want %d", len(m), key+1, want)
		}
	}
}

func TestEntriesInUseStay(t *testing.T) {
	isIdle := func(inUse bool) bool { return !inUse }
	m := map[int]bool{1: true, 2: true}
	want := maps.Clone(m)
	for key := 3; key < 100; key++ {
		m[key] = false
		m = RandomFunc(m, 2, isIdle) // deletes the new entry
		m = RandomFunc(m, 2, isIdle) // finds nothing to delete
		if !maps.Equal(m, want) {
			t.Fatalf("the map is %v, want %v", m, want)
		}
	}
}

// This test measures the heap of the process, so no test of this package may be parallel.
func TestMemoryLevelsOff(t *testing.T) {
	const limit = 4096
	empty := liveHeap()
	m := make(map[[4]int]int) // as in the cache of logins, keys have 32 bytes and values 8
	insert := func(from, to int) (bytes int64) {
		for key := from; key < to; key++ {
			m = Random(m, limit)
			m[[4]int{key}] = key
		}
		return liveHeap() - empty
	}
	full := insert(0, limit)
	later := insert(limit, 2_000_000)
	runtime.KeepAlive(m)
	if later > 4*full {
		t.Errorf("the map took %d bytes when it became full, and takes %d after two million insertions", full, later)
	}
}

func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}
