package classic

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// writeFrame writes a frame so that it is a TCP segment of its own.
//
// The exercise's original clients treat the result of each recv(1024) as one frame. Left alone, the
// kernel would fill each segment with a frame and part of the next one. MSG_EOR ends the segment.
func writeFrame(nc net.Conn, frame []byte) (n int, err error) {
	tcp, ok := nc.(syscall.Conn)
	if !ok {
		return nc.Write(frame) // with TLS a frame is a record of its own
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0, err
	}
	failed := raw.Write(func(fd uintptr) bool {
		n, err = unix.SendmsgN(int(fd), frame, nil, nil, unix.MSG_EOR)
		return err != unix.EAGAIN
	})
	if failed != nil {
		return 0, failed
	}
	return n, err
}
