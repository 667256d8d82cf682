//go:build unix

package transport

import (
	"io"
	"net"

	"golang.org/x/sys/unix"
)

const canPeek = true

// peek copies the first bytes of a connection to p, and leaves them on the connection. It waits
// until there are more than have bytes. If the client closes the connection after some bytes,
// peek returns only at the read deadline.
func peek(tcp *net.TCPConn, p []byte, have int) (n int, err error) {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0, err
	}
	e := raw.Read(func(fd uintptr) bool {
		n, _, err = unix.Recvfrom(int(fd), p, unix.MSG_PEEK)
		for err == unix.EINTR {
			n, _, err = unix.Recvfrom(int(fd), p, unix.MSG_PEEK)
		}
		// Returning false waits until the socket becomes readable again, that is, for new data.
		return err != unix.EAGAIN && (err != nil || n == 0 || n > have)
	})
	switch {
	case e != nil:
		return 0, e
	case err != nil:
		return 0, err
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}
