//go:build !linux

package disk

import "os"

// Allocate gives an empty file its size.
func Allocate(f *os.File, size int64) error { return f.Truncate(size) }

// SyncData makes what was written to a file durable.
func SyncData(f *os.File) error { return f.Sync() }

func willNeed(address, size uintptr) {}

// Uncache has no effect on this system.
func Uncache(*os.File, int64) {}
