//go:build unix

package wire

import (
	"io"
	"os"
	"syscall"
)

const canReadSocket = true

// readSocket is the callback for [syscall.RawConn.Read]. It tries a non-blocking read into a borrowed
// buffer, which it keeps only if it got data. If the read would block, it returns false, and the
// runtime calls it again when the socket is readable.
func (in *Input) readSocket(fd uintptr) bool {
	b := in.buffers.Get()[:bufferSize]
	n, err := syscall.Read(int(fd), b)
	for err == syscall.EINTR {
		n, err = syscall.Read(int(fd), b)
	}
	if n > 0 {
		in.buf, in.r, in.w, in.err = b, 0, n, nil
		return true
	}
	in.buffers.Put(b)
	switch err {
	case nil:
		in.err = io.EOF
	case syscall.EAGAIN:
		return false
	default:
		in.err = os.NewSyscallError("read", err)
	}
	return true
}
