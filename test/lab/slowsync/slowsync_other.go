//go:build !linux

package slowsync

import "time"

// Disk is a stub: syncs can be delayed on Linux only.
type Disk struct{}

// New always returns [ErrUnavailable] on this platform.
func New() (*Disk, error) { return nil, ErrUnavailable }

// Command returns argv.
func (d *Disk) Command(argv []string) []string { return argv }

// SetDelay does nothing.
func (d *Disk) SetDelay(time.Duration) {}

// Close does nothing.
func (d *Disk) Close() error { return nil }
