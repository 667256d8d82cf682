package wire

import (
	"bufio"
	"net"
	"sync"
	"syscall"
)

// Buffer is a buffered stream whose bytes can be inspected before they are consumed, such as a
// [bufio.Reader] or an [Input].
type Buffer interface {
	Size() int
	Buffered() int
	Peek(n int) ([]byte, error)
	Discard(n int) (int, error)
	Read(p []byte) (int, error)
}

var (
	_ Buffer = (*bufio.Reader)(nil)
	_ Buffer = (*Input)(nil)
)

// bufferSize is the size of a pooled buffer in bytes: enough for a few hundred short commands.
const bufferSize = 16 << 10

// Buffers is a pool of I/O buffers, which connections borrow only while they have data to process.
// The zero value is ready to use. It is safe for concurrent use.
type Buffers struct{ pool sync.Pool }

// Get returns an empty slice with a capacity of 16 KiB.
func (p *Buffers) Get() []byte {
	if b, ok := p.pool.Get().(*[bufferSize]byte); ok {
		return b[:0]
	}
	return make([]byte, 0, bufferSize)
}

// Put returns a slice from Get to the pool. One that has grown is left to the garbage collector.
func (p *Buffers) Put(b []byte) {
	if cap(b) == bufferSize {
		p.pool.Put((*[bufferSize]byte)(b[:bufferSize]))
	}
}

// Input is a buffered reader for a connection, like a [bufio.Reader]. It borrows its buffer from a
// pool only while there are unread bytes, so an idle connection holds none.
type Input struct {
	nc       net.Conn
	raw      syscall.RawConn       // direct access to the socket; nil if there is none, as with TLS
	readFunc func(fd uintptr) bool // the method value of readSocket, cached to avoid an allocation per read
	buffers  *Buffers
	buf      []byte  // the borrowed buffer at its full length; nil while nothing is buffered
	r, w     int     // buf[r:w] holds the unread bytes
	err      error   // the error of the last call of readSocket
	first    [1]byte // lets a connection without raw access wait for a byte without a buffer
}

// NewInput returns an Input that reads from nc, and borrows its buffer from the given pool.
func NewInput(nc net.Conn, buffers *Buffers) *Input {
	in := &Input{nc: nc, buffers: buffers}
	if tcp, ok := nc.(syscall.Conn); ok && canReadSocket {
		if raw, err := tcp.SyscallConn(); err == nil {
			in.raw, in.readFunc = raw, in.readSocket
		}
	}
	return in
}

// Size returns the size of the buffer, which is the most that Peek can return.
func (in *Input) Size() int { return bufferSize }

// Buffered returns how many bytes can be read without blocking.
func (in *Input) Buffered() int { return in.w - in.r }

// Peek returns the next n bytes without consuming them. They are valid until the next call of Peek,
// Discard or Read. If it returns fewer than n bytes, the error says why.
func (in *Input) Peek(n int) ([]byte, error) {
	if n > bufferSize {
		b, _ := in.Peek(bufferSize)
		return b, bufio.ErrBufferFull
	}
	var err error
	for in.w-in.r < n && err == nil {
		err = in.fill()
	}
	if in.buf == nil {
		return nil, err
	}
	if have := in.w - in.r; have < n {
		return in.buf[in.r:in.w], err
	}
	return in.buf[in.r : in.r+n], nil
}

// Discard skips n buffered bytes, and returns the buffer to the pool once it is empty. It never
// reads from the connection: if fewer bytes are buffered, it returns bufio.ErrBufferFull.
func (in *Input) Discard(n int) (int, error) {
	var err error
	if have := in.w - in.r; n > have {
		n, err = have, bufio.ErrBufferFull
	}
	in.r += n
	if in.r == in.w && in.buf != nil {
		in.buffers.Put(in.buf)
		in.buf, in.r, in.w = nil, 0, 0
	}
	return n, err
}

// Read returns buffered bytes if there are any, and otherwise reads directly from the connection.
func (in *Input) Read(p []byte) (int, error) {
	if in.buf == nil {
		return in.nc.Read(p)
	}
	n := copy(p, in.buf[in.r:in.w])
	return in.Discard(n)
}

// fill blocks until more bytes arrive, and adds them to the buffer. It borrows one if necessary.
func (in *Input) fill() error {
	switch {
	case in.buf == nil && in.raw != nil:
		if err := in.raw.Read(in.readFunc); err != nil {
			return err
		}
		return in.err
	case in.buf == nil:
		n, err := in.nc.Read(in.first[:])
		if n > 0 {
			in.buf = in.buffers.Get()[:bufferSize]
			in.buf[0], in.r, in.w = in.first[0], 0, 1
		}
		return err
	case in.r > 0:
		in.w = copy(in.buf, in.buf[in.r:in.w])
		in.r = 0
	}
	n, err := in.nc.Read(in.buf[in.w:])
	in.w += n
	return err
}
