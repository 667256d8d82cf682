// Package evict keeps a map that serves as a cache within a limit, in entries and in memory.
package evict

import (
	"maps"
	"math/rand/v2"
)

// Random makes room for a new key in m. If m has limit entries or more, it deletes a random one. It returns the
// map that the caller must use from now on, which may be a copy. limit must be positive.
func Random[K comparable, V any](m map[K]V, limit int) map[K]V {
	return RandomFunc(m, limit, func(V) bool { return true })
}

// RandomFunc is like [Random], but only deletes an entry whose value satisfies evictable. If there is none,
// the map stays full.
func RandomFunc[K comparable, V any](m map[K]V, limit int, evictable func(V) bool) map[K]V {
	if len(m) < limit {
		return m
	}
	for key, value := range m {
		if evictable(value) {
			delete(m, key)
			break
		}
	}
	// A Go map never shrinks, and it keeps growing under deletions and insertions even if its length is constant
	// (findings/go-map-grows-at-constant-length.sh). A copy undoes that. On average, one in limit evictions makes
	// a copy, so the amortized cost is constant.
	if rand.IntN(limit) > 0 {
		return m
	}
	compact := make(map[K]V, limit)
	maps.Copy(compact, m) // maps.Clone would keep the size
	return compact
}
