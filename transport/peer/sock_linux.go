package peer

import (
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// unackedLimit is how long sent bytes can stay without a TCP acknowledgement.
const unackedLimit = 3 * time.Second

// failFast sets TCP_USER_TIMEOUT, so that the kernel closes a connection within seconds if the other
// host has crashed, rather than after a quarter of an hour. A host that is merely busy is not affected,
// because its kernel still acknowledges.
func failFast(c net.Conn) error {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return nil
	}
	sc, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	return setTCPOption(sc, unix.TCP_USER_TIMEOUT, int(unackedLimit/time.Millisecond))
}

const canLimitSegments = true

// limitSegments sets the maximum segment size of a socket that is about to connect.
func limitSegments(raw syscall.RawConn, size int) error {
	return setTCPOption(raw, unix.TCP_MAXSEG, size)
}

func setTCPOption(raw syscall.RawConn, option, value int) error {
	var failed error
	err := raw.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value) })
	return errors.Join(err, failed)
}
