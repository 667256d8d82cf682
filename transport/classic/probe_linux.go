package classic

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/parley-chat/parley/transport"
)

// socketProbe asks the kernel for two numbers. tcpi_bytes_acked is the number of confirmed
// bytes. SIOCOUTQ is the number of written bytes that are not confirmed. Their sum is the
// position. It includes the bytes that TLS adds to the stream.
type socketProbe struct{ raw syscall.RawConn }

// newProbe returns the probe of a connection, or nil if there is none. With Multipath TCP
// there is none: one number is about a subflow, and the other about the whole connection.
func newProbe(nc net.Conn) probe {
	tcp, ok := transport.TCPConn(nc)
	if !ok {
		return nil
	}
	if multi, err := tcp.MultipathTCP(); err != nil || multi {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	p := socketProbe{raw}
	if _, err := p.info(); err != nil {
		return nil
	}
	return p
}

// maxPositionTries limits how often position retries to get a consistent reading of its two numbers.
const maxPositionTries = 8

func (p socketProbe) position() (uint64, error) {
	before, err := p.info()
	for try := 0; err == nil; try++ {
		var queued uint64
		if queued, err = p.queued(); err != nil {
			break
		}
		var after *unix.TCPInfo
		if after, err = p.info(); err != nil {
			break
		}
		// If bytes were confirmed between the two system calls, the sum is too large. After many tries that
		// is accepted: the messages then wait until the send buffer is empty.
		if after.Bytes_acked == before.Bytes_acked || try == maxPositionTries {
			return after.Bytes_acked + queued, nil
		}
		before = after
	}
	return 0, err
}

// States in which the client's TCP can confirm bytes, from include/net/tcp_states.h.
const (
	tcpEstablished = 1
	tcpFinWait1    = 4
	tcpCloseWait   = 8
	tcpLastAck     = 9
	tcpClosing     = 11
)

func (p socketProbe) confirmed() (confirmation, error) {
	queued, err := p.queued()
	if err != nil {
		return confirmation{}, err
	}
	info, err := p.info()
	if err != nil {
		return confirmation{}, err
	}
	c := confirmation{upTo: info.Bytes_acked}
	switch info.State {
	case tcpEstablished, tcpFinWait1, tcpCloseWait, tcpLastAck, tcpClosing:
		c.alive = true
		c.empty = queued == 0
	}
	return c, nil
}

func (p socketProbe) info() (info *unix.TCPInfo, err error) {
	e := p.raw.Control(func(fd uintptr) {
		info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	})
	if e != nil {
		return nil, e
	}
	return info, err
}

// queued returns the number of written bytes that are not confirmed.
func (p socketProbe) queued() (n uint64, err error) {
	e := p.raw.Control(func(fd uintptr) {
		var v int
		v, err = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
		n = uint64(max(0, v))
	})
	if e != nil {
		return 0, e
	}
	return n, err
}
