package transport

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent limits how many bytes the kernel buffers that it cannot send yet, because the client does not
// read. Bytes that are on their way do not count, so fast clients are not slower.
func limitUnsent(tcp *net.TCPConn, n int) error {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, n) })
	return errors.Join(err, failed)
}

// limitSegments sets segmentSize for a listener. For an accepted connection, it would be too late.
func limitSegments(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) {
		unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, segmentSize) //nolint:errcheck // the port also works without it
	})
}

// kernelBytes returns how many bytes the kernel has for a connection: those that the node has not read, and
// those that the client's TCP has not confirmed.
func kernelBytes(tcp *net.TCPConn) (received, unsent int) {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0, 0
	}
	raw.Control(func(fd uintptr) { //nolint:errcheck // then it has none
		received, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		unsent, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
	})
	return received, unsent
}
