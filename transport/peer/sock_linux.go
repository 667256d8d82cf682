package peer

import (
	"net"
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
	var serr error
	err = sc.Control(func(fd uintptr) {
		serr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unackedLimit/time.Millisecond))
	})
	if err != nil {
		return err
	}
	return serr
}
