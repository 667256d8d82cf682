package slowsync

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"unsafe"

	"golang.org/x/sys/unix"
)

// wrapperArgument is the first argument of a program that is to act as the wrapper. The path of the
// disk's socket and the command follow.
const wrapperArgument = "-slowsync-wrapper"

// The wrapper runs in init, because only there is Go code sure to be on the main thread. An exec on
// another thread would lose the signal that kills the process when its parent dies.
func init() {
	if len(os.Args) > 3 && os.Args[1] == wrapperArgument {
		fmt.Fprintln(os.Stderr, "slowsync:", execWrapped(os.Args[2], os.Args[3:]))
		os.Exit(1)
	}
}

// execWrapped replaces this process with a command whose syncs wait for the disk that listens at
// socket. It returns only if that fails.
func execWrapped(socket string, argv []string) error {
	program, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}
	listener, err := installFilter()
	if err != nil {
		return fmt.Errorf("installing the seccomp filter: %w", err)
	}
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return err
	}
	if _, _, err := conn.WriteMsgUnix([]byte{0}, unix.UnixRights(listener), nil); err != nil {
		return err
	}
	return unix.Exec(program, argv, os.Environ()) // closes conn and listener
}

// installFilter makes each sync of this thread, and of all that it starts, wait for an answer on
// the returned descriptor.
func installFilter() (listener int, err error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	const jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0}, // the number of the system call
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, filterFlags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	return int(fd), nil
}

// Without WAIT_KILLABLE_RECV, each signal would restart a waiting sync, and with it the delay.
const filterFlags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV

// isAvailable reports whether the kernel knows filterFlags. It checks them before it looks at the
// filter, so a missing filter fails with EFAULT only if it does.
func isAvailable() bool {
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, filterFlags, 0)
	return errno == unix.EFAULT
}
