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

// failStop runs disk operations, and makes the node exit at the first one that fails or exceeds the
// timeout. Nothing is retried: after a failed fsync, the kernel may have dropped the dirty pages, and
// a second fsync would falsely report success (hashicorp/raft #503, #614, #683).
type failStop struct {
	timeout time.Duration
	fatal   func(error) // called once with the first failure, if the store is attached

	once     sync.Once
	cause    error // the first failure; valid once failed is set
	failed   atomic.Bool
	attached atomic.Bool // Raft is using the store
}

var errFailed = errors.New("storage has failed")

// do runs one disk operation under a watchdog. what describes it in errors.
//
// Raft would either ignore a storage error or panic. So once the store is attached, do does not
// return after a failure. It terminates the calling goroutine with runtime.Goexit.
func (s *failStop) do(what string, op func() error) error {
	if s.failed.Load() {
		return s.stop(fmt.Errorf("%w: %w", errFailed, s.cause))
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
		return s.stop(fmt.Errorf("%w: %w", errFailed, s.cause))
	}
	return err
}

// watch is the watchdog that reports a failure unless done is closed within the timeout.
//
// It waits in several short steps. If the whole process is suspended, by a signal or with its virtual
// machine, that uses up only one step, and is not mistaken for a hung disk.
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
		s.cause = err
		s.failed.Store(true)
		if s.attached.Load() {
			s.fatal(err)
		}
	})
}

// stop returns err, or terminates the calling goroutine if the store is attached to Raft.
func (s *failStop) stop(err error) error {
	if s.attached.Load() {
		runtime.Goexit()
	}
	return err
}
