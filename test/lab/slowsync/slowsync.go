// Package slowsync delays the calls of fsync and fdatasync in other processes, which need not
// cooperate. It uses seccomp user notification (see seccomp_unotify(2)), and needs Linux 5.19.
//
// Unlike with package faultfs, the files are on a real file system, concurrent syncs wait side by
// side, and a process can exit while one of its syncs hangs. Writes to a file that was opened with
// O_SYNC are not delayed.
//
// A program that imports this package also serves as the wrapper of [Disk.Command].
package slowsync

import (
	"errors"
	"math"
	"time"
)

// Forever is the delay of a disk that has stalled.
const Forever time.Duration = math.MaxInt64

// ErrUnavailable means that this machine cannot delay syncs.
var ErrUnavailable = errors.New("slowsync: needs Linux 5.19 with seccomp")
