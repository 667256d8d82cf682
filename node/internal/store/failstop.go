package store

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/disk"
)

// failStop runs operations on the disk. The first operation that fails, or takes
// longer than timeout, is the last one, and the node must end. Nothing is retried:
// after a failed fsync, the kernel may have dropped the data, and a second fsync would
// report success (hashicorp/raft #503, #614, #683).
type failStop struct {
	timeout time.Duration
	fatal   func(error) // called once, if Raft uses the store

	once     sync.Once
	failed   atomic.Bool
	attached atomic.Bool // Raft uses the store
}

var errFailed = errors.New("storage has failed")

// do runs one operation.
//
// Raft continues after a storage error, or panics. So once Raft uses the store, do does
// not return after a failure. It ends the calling goroutine.
func (s *failStop) do(what string, op func() error) error {
	if s.failed.Load() {
		return s.stop(errFailed)
	}
	done := make(chan struct{})
	go s.watch(what, done)
	err := disk.CatchPanic(op)
	close(done)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) && !errors.Is(err, errNotFound) {
		err = fmt.Errorf("%s: %w", what, err)
		s.fail(err)
		return s.stop(err)
	}
	if s.failed.Load() {
		return s.stop(errFailed)
	}
	return err
}

// watch fails if an operation is not done within timeout.
//
// It waits in several parts. If the whole process was paused, by a signal or with its
// virtual machine, only the current part has passed when the process continues.
func (s *failStop) watch(what string, done <-chan struct{}) {
	const parts = 5
	for range parts {
		select {
		case <-done:
			return
		case <-time.After(s.timeout / parts):
		}
	}
	s.fail(fmt.Errorf("%s has not ended after %v: the disk hangs", what, s.timeout))
}

func (s *failStop) fail(err error) {
	s.once.Do(func() {
		s.failed.Store(true)
		if s.attached.Load() {
			s.fatal(err)
		}
	})
}

// stop returns err, or ends the goroutine if Raft uses the store.
func (s *failStop) stop(err error) error {
	if s.attached.Load() {
		runtime.Goexit()
	}
	return err
}
