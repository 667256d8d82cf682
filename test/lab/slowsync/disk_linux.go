package slowsync

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/parley-chat/parley/internal/pause"
)

// Disk delays the syncs of the processes that were started with [Disk.Command]. It is safe for
// concurrent use.
type Disk struct {
	wrapper    string // path of the running program
	dir        string // holds the socket
	socket     *net.UnixListener
	delay      atomic.Int64 // a time.Duration
	goroutines sync.WaitGroup
}

// New returns a disk without a delay. The caller must call [Disk.Close]. The error is
// [ErrUnavailable] if the kernel is too old.
func New() (d *Disk, err error) {
	if !isAvailable() {
		return nil, ErrUnavailable
	}
	d = new(Disk)
	if d.wrapper, err = os.Executable(); err != nil {
		return nil, err
	}
	if d.dir, err = os.MkdirTemp("", "slowsync-"); err != nil {
		return nil, err
	}
	if d.socket, err = net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(d.dir, "socket")}); err != nil {
		return nil, errors.Join(err, os.Remove(d.dir))
	}
	d.goroutines.Go(d.acceptWrappers)
	return d, nil
}

// Command wraps argv, so that its syncs wait for the disk. The command keeps the process ID of the
// wrapper.
func (d *Disk) Command(argv []string) []string {
	return append([]string{d.wrapper, wrapperArgument, d.socket.Addr().String()}, argv...)
}

// SetDelay sets the time that each sync waits. It does not affect those that are already waiting.
func (d *Disk) SetDelay(delay time.Duration) { d.delay.Store(int64(delay)) }

// Close waits until all processes of the disk have exited and were waited for, and removes the disk.
func (d *Disk) Close() error {
	err := d.socket.Close()
	d.goroutines.Wait()
	return errors.Join(err, os.Remove(d.dir))
}

// acceptWrappers serves each process that starts, until the socket is closed.
func (d *Disk) acceptWrappers() {
	for {
		conn, err := d.socket.AcceptUnix()
		if err != nil {
			return
		}
		d.goroutines.Go(func() {
			// Without a listener, either the wrapper has died, or the syncs of its command fail with ENOSYS.
			if listener, err := receiveListener(conn); err == nil {
				d.serve(listener)
			}
		})
	}
}

// receiveListener returns the descriptor that a wrapper sends, and closes conn.
func receiveListener(conn *net.UnixConn) (listener int, err error) {
	defer conn.Close()
	control := make([]byte, unix.CmsgSpace(4))
	_, size, _, _, err := conn.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:size])
	if err != nil || len(messages) != 1 {
		return 0, errors.Join(fmt.Errorf("%d control messages: want 1", len(messages)), err)
	}
	descriptors, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return 0, err
	}
	return descriptors[0], nil
}

// notification is struct seccomp_notif of linux/seccomp.h.
type notification struct {
	id uint64
	_  [72]byte // the caller and the arguments
}

// response is struct seccomp_notif_resp of linux/seccomp.h.
type response struct {
	id    uint64
	_     [12]byte // the result of a call that is not continued
	flags uint32
}

// serve lets each sync of a process continue after the delay. When the process has exited, it closes
// the listener.
func (d *Disk) serve(listener int) {
	running, cancel := context.WithCancel(context.Background())
	var waiting sync.WaitGroup
	for awaitSync(listener) {
		var call notification
		if ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) != nil {
			continue // a signal has interrupted the sync or this thread
		}
		delay := time.Duration(d.delay.Load())
		waiting.Go(func() {
			if pause.For(running, delay) {
				continueSync(listener, call.id)
			}
		})
	}
	cancel()
	waiting.Wait()
	unix.Close(listener)
}

// awaitSync waits until a process calls a sync. It returns false if the process has exited instead.
func awaitSync(listener int) bool {
	for {
		watched := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(watched, -1); err != unix.EINTR {
			return watched[0].Revents&unix.POLLIN != 0
		}
	}
}

// continueSync lets the kernel carry out a sync, unless its process has been killed.
func continueSync(listener int, id uint64) {
	answer := response{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	for {
		if err := ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&answer)); err != unix.EINTR {
			return
		}
	}
}

func ioctl(fd int, request uintptr, argument unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(argument)); errno != 0 {
		return errno
	}
	return nil
}
