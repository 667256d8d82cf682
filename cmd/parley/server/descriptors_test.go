package server

import "testing"

func TestMaxConnsWithin(t *testing.T) {
	for _, c := range []struct {
		wanted int
		limit  uint64
		want   int
	}{
		{16384, 1 << 20, 16384},
		{16384, ^uint64(0), 16384}, // no limit
		{16384, 16384 + reservedDescriptors, 16384},
		{16384, 16384, 16384 - reservedDescriptors},
		{16384, 1024, 1024 - reservedDescriptors},
		{16384, 200, 100},
		{50, 200, 50},
		{16384, 1, 1},
		{16384, 0, 1},
	} {
		if got := maxConnsWithin(c.limit, c.wanted); got != c.want {
			t.Errorf("%d connections wanted, %d open files: %d, want %d", c.wanted, c.limit, got, c.want)
		}
	}
}
