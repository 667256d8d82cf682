package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/transport"
)

// TestKernelBuffersCount: kernel buffers count against the memory quota of clients that do not read.
// Connections beyond the quota are reset, so that the kernel keeps nothing for them.
func TestKernelBuffersCount(t *testing.T) {
	memory := fair.NewBudget(1<<20, "bytes")
	ended := make(chan error, 100)
	r := serve(t, transport.Config{SocketBuffer: 128 << 10, Memory: memory, DrainTimeout: time.Millisecond,
		Protocols: []transport.Protocol{{Handle: func(_ context.Context, nc net.Conn) {
			_, err := nc.Write(make([]byte, 8<<20))
			ended <- err
		}}}})
	var deaf []net.Conn
	for range 20 {
		nc := r.dial()
		nc.(*net.TCPConn).SetReadBuffer(4 << 10)
		nc.Write([]byte("x"))
		deaf = append(deaf, nc)
	}
	if err := wait.For(t, "a connection ends", ended); err == nil {
		t.Error("the client has taken all")
	}
	r.stop() // closes the others
	resets := 0
	for _, nc := range deaf {
		if _, err := io.Copy(io.Discard, nc); errors.Is(err, syscall.ECONNRESET) {
			resets++
		}
	}
	if resets == 0 {
		t.Error("no connection was reset")
	}
	if err := r.ended(); err != nil {
		t.Error(err)
	}
	wait.Until(t, "all memory is returned", func() bool {
		ok := memory.TryAcquire("", memory.Size())
		if ok {
			memory.Release("", memory.Size())
		}
		return ok
	})
}

// The window of a connection can shrink to 32 KiB. A client whose segments are larger then stalls.
func TestSegmentsFitIntoTheWindow(t *testing.T) {
	ln, err := transport.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	nc, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	raw, err := nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var size int
	raw.Control(func(fd uintptr) { size, err = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG) })
	if err != nil || size > 16<<10 {
		t.Errorf("segments of %d bytes, %v", size, err)
	}
}
