//go:build !linux

package sim

import "errors"

// flushes is a stub: fsync can be intercepted on Linux only.
type flushes struct{ disks }

func interceptFlushes() (*flushes, error) { return nil, errors.ErrUnsupported }
