package netns

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// newSpace makes a namespace.
func newSpace() (s *space, err error) {
	onThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("unshare: %w", err)
			return
		}
		var f *os.File
		if f, err = os.Open("/proc/thread-self/ns/net"); err == nil {
			s = &space{ns: f}
		}
	})
	return s, err
}

// do calls f on a thread that has entered the namespace. Sockets and processes that f creates
// stay in the namespace.
func (s *space) do(f func()) (err error) {
	onThread(func() {
		if err = unix.Setns(int(s.ns.Fd()), unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("setns: %w", err)
			return
		}
		f()
	})
	return err
}

// onThread calls f on a dedicated OS thread, which exits afterwards.
func onThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		f()
	}()
	<-done
}
