//go:build !linux

package faultfs

import "errors"

// Mount is a stub: FUSE mounts are supported on Linux only.
type Mount struct{ disk *Disk }

// Open always returns an error on this platform.
func Open(*Disk, string) (*Mount, error) { return nil, errors.New("faultfs: on Linux only") }

// Disk returns the disk.
func (m *Mount) Disk() *Disk { return m.disk }

// Close does nothing.
func (m *Mount) Close() error { return nil }

// Freeze does nothing.
func (m *Mount) Freeze() {}

// FreezeAt does nothing.
func (m *Mount) FreezeAt(int) <-chan struct{} { return nil }

// Thaw does nothing.
func (m *Mount) Thaw() {}

// Fail does nothing.
func (m *Mount) Fail() {}

// Set does nothing.
func (m *Mount) Set(Trouble) {}

// Changes returns 0.
func (m *Mount) Changes() int { return 0 }
