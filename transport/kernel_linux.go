package transport

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent limits the bytes that the kernel queues before it can send them (TCP_NOTSENT_LOWAT).
// Bytes in flight do not count, so this does not slow down clients that keep reading.
func limitUnsent(tcp *net.TCPConn, n int) error {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, n)
	})
	return errors.Join(err, failed)
}

// limitSegments sets the maximum segment size (MSS) of a listener to segmentSize. It is negotiated in
// the TCP handshake, so setting it on an accepted connection would be too late.
func limitSegments(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, segmentSize) // optional
	})
}

// kernelBytes returns the bytes in a connection's kernel buffers: those that the node has not read,
// and those that the client's TCP has not acknowledged.
func kernelBytes(tcp *net.TCPConn) (received, unsent int) {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0, 0
	}
	_ = raw.Control(func(fd uintptr) { // a closed connection has no buffers
		received, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		unsent, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
	})
	return received, unsent
}
