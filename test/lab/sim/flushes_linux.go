package sim

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// flushes intercepts every fsync and fdatasync of this process, and can make it fail. It uses
// seccomp user notifications, so the code that writes files needs no change. The filter stays
// until the process exits. It costs each flush about two context switches.
type flushes struct {
	disks
	fd int
}

// interceptFlushes installs the seccomp filter on its first call, which must not be in a synctest
// bubble.
var interceptFlushes = sync.OnceValues(func() (*flushes, error) {
	fd, err := installFilter()
	if err != nil {
		return nil, fmt.Errorf("this process cannot intercept its flushes: %w", err)
	}
	// Let the two threads share a CPU, which is faster. Kernels before 6.6 cannot.
	unix.Syscall(unix.SYS_IOCTL, uintptr(fd), notifSetFlags, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	f := &flushes{fd: fd}
	go f.serve()
	return f, nil
})

// The structures of seccomp_unotify(2).
type (
	flushAsked struct {
		id         uint64
		pid, flags uint32
		call       int32
		arch       uint32
		ip         uint64
		args       [6]uint64
	}
	flushAnswer struct {
		id    uint64
		value int64
		err   int32
		flags uint32
	}
)

const notifSetFlags = 0x40082104 // SECCOMP_IOCTL_NOTIF_SET_FLAGS

// installFilter makes the kernel send a notification before each flush of any thread.
func installFilter() (fd int, err error) {
	const (
		load    = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		ifEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		answer  = unix.BPF_RET | unix.BPF_K
	)
	filter := []unix.SockFilter{
		{Code: load}, // the system call number
		{Code: ifEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: ifEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: answer, K: unix.SECCOMP_RET_ALLOW},
		{Code: answer, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	runtime.LockOSThread() // no_new_privs must be set on the thread that installs the filter
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER |
		unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH | // in all threads
		unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV // signals, such as Go's preemption, do not restart the call
	n, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	runtime.KeepAlive(filter)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// serve answers the kernel's seccomp notifications until the process exits.
func (f *flushes) serve() {
	for {
		var asked flushAsked
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(f.fd), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&asked))); errno != 0 {
			if errno == unix.EINTR || errno == unix.ENOENT {
				continue
			}
			panic("lab: waiting for flushes: " + errno.Error()) // otherwise all flushes would wait forever
		}
		reply := flushAnswer{id: asked.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if errno := f.decide(int(asked.pid), int(asked.args[0])); errno != 0 {
			reply.flags, reply.err = 0, -int32(errno)
		}
		// It fails if the thread no longer waits.
		unix.Syscall(unix.SYS_IOCTL, uintptr(f.fd), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&reply)))
	}
}

// decide returns the error of a flush, 0 for none.
func (f *flushes) decide(thread, fd int) syscall.Errno {
	if !f.any.Load() {
		return 0
	}
	path, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", thread, fd))
	if err != nil {
		return 0 // the thread has ended
	}
	return f.flush(path)
}
