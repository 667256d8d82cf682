package peer

import (
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// blackHole is a TCP proxy that passes nothing on for connections whose segments exceed a limit.
type blackHole struct {
	net.Listener
	limit atomic.Int64 // in bytes
}

func newBlackHole(t *testing.T, to net.Addr, limit int64) *blackHole {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	h := &blackHole{Listener: ln}
	h.limit.Store(limit)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(func() { ln.Close() })
	running.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			running.Go(func() { h.serve(t, c.(*net.TCPConn), to) })
		}
	})
	return h
}

func (h *blackHole) serve(t *testing.T, c *net.TCPConn, to net.Addr) {
	defer c.Close()
	if segmentSizeOf(t, c) > h.limit.Load() {
		io.Copy(io.Discard, c)
		return
	}
	up, err := net.Dial("tcp", to.String())
	if err != nil {
		return
	}
	go func() {
		io.Copy(up, c)
		up.Close()
	}()
	io.Copy(c, up)
}

func segmentSizeOf(t *testing.T, c *net.TCPConn) int64 {
	var size int
	raw, err := c.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { size, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) })
	}
	if err != nil {
		t.Error(err)
	}
	return int64(size)
}

func TestNodesConnectThroughAnMTUBlackHole(t *testing.T) {
	t.Parallel()
	for _, limit := range []int64{1360, 1000} {
		b, _ := listen(t, "n2")
		b.Serve(fake())
		hole := newBlackHole(t, b.Addr(), limit)
		addr := hole.Addr().String()
		a, _ := listen(t, "n1", func(c *Config) { c.DialTimeout = time.Second })
		a.SetAddr("n2", addr)
		connected(t, a, "n2")
		if warnings := a.Warnings(); len(warnings) != 1 || !strings.Contains(warnings[0], addr) {
			t.Errorf("limit %d: the warnings are %q", limit, warnings)
		}

		// Each size is the largest that works. On a busy machine, a larger one can lose a race.
		eventually(t, "the best size", func() bool {
			size, found := a.findSegmentSize(addr)
			return found && size == map[int64]int{1360: 1220, 1000: 536}[limit]
		})
		hole.limit.Store(1 << 20)
		eventually(t, "the default size after the repair", func() bool {
			size, found := a.findSegmentSize(addr)
			return found && size == 0
		})
	}
}
