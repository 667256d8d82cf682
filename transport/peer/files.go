package peer

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"sync"
	"time"
)

// File transfers have connections of their own, to avoid head-of-line blocking of heartbeats and
// commands. A connection carries one call at a time:
//
//	u32 n | n bytes: head | u32 n | n bytes: body      and back:   u32 n | n bytes: answer
const (
	fileConns    = 8 // maximum connections to each node, dialed on demand
	maxFileFrame = 2 << 20
	fileIdle     = 5 * time.Second // the caller closes its connections after this long without a call
	fileTimeout  = time.Minute     // the callee closes a connection that does not complete a call in this time
)

// fileBufferSize is how many bytes of a file are transferred in one system call.
const fileBufferSize = 256 << 10

var fileBuffers = sync.Pool{New: func() any { return new([fileBufferSize]byte) }}

// socket is the connection beneath TLS, with optional buffers. TLS makes a system call for each record
// of 16 KiB, thousands for a large file. So file connections buffer the direction that carries calls.
type socket struct {
	net.Conn
	in  *bufio.Reader // can be nil
	out *bufio.Writer // can be nil
}

func (s *socket) Read(b []byte) (int, error) {
	if s.in != nil {
		return s.in.Read(b)
	}
	return s.Conn.Read(b)
}

func (s *socket) Write(b []byte) (int, error) {
	if s.out != nil {
		return s.out.Write(b)
	}
	return s.Conn.Write(b)
}

// filePool is the pool of file connections to one node.
type filePool struct {
	busy      chan struct{} // semaphore with one slot for each connection in use
	idle      chan *conn
	idleTimer *time.Timer // calls closeIdle
}

func newFilePool() *filePool {
	p := &filePool{busy: make(chan struct{}, fileConns), idle: make(chan *conn, fileConns)}
	p.idleTimer = time.AfterFunc(fileIdle, p.closeIdle)
	return p
}

func (p *filePool) closeIdle() {
	for {
		select {
		case c := <-p.idle:
			c.Close()
		default:
			return
		}
	}
}

// CallFiles sends a call to [Handler].Files of the node, and waits for the answer. The call may arrive twice.
func (p *Peer) CallFiles(ctx context.Context, head []byte, body *io.SectionReader) ([]byte, error) {
	if err := p.Err(); err != nil { // calls for a node that is gone must not pile up
		p.notify()
		return nil, err
	}
	select {
	case p.files.busy <- struct{}{}:
		defer func() { <-p.files.busy }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	for {
		c, reused, err := p.fileConn(ctx)
		if err != nil {
			return nil, err
		}
		stop := context.AfterFunc(ctx, func() { c.closeRaw() })
		answer, err := exchange(c, head, body)
		if stop() && err == nil {
			p.files.idle <- c
			p.files.idleTimer.Reset(fileIdle)
			return answer, nil
		}
		// A pooled connection may be stale, so retry on another one, unless reading the body failed.
		c.Close()
		if !reused || ctx.Err() != nil || errors.As(err, new(*fs.PathError)) {
			return answer, err
		}
	}
}

func (p *Peer) fileConn(ctx context.Context) (c *conn, reused bool, err error) {
	select {
	case c = <-p.files.idle:
		return c, true, nil
	default:
		if c, err = p.n.dial(ctx, p.name, kindFiles); err == nil {
			c.raw.out = bufio.NewWriterSize(c.raw.Conn, fileBufferSize)
		}
		return c, false, err
	}
}

func exchange(c *conn, head []byte, body *io.SectionReader) ([]byte, error) {
	if _, err := c.Write(binary.BigEndian.AppendUint32(frame(head), uint32(body.Size()))); err != nil {
		return nil, err
	}
	buf := fileBuffers.Get().(*[fileBufferSize]byte)
	_, err := io.CopyBuffer(c, io.NewSectionReader(body, 0, body.Size()), buf[:])
	fileBuffers.Put(buf)
	if err != nil {
		return nil, err
	}
	if err := c.raw.out.Flush(); err != nil {
		return nil, err
	}
	return readFrame(c)
}

// serveFiles answers calls until the connection fails or is idle.
func (n *Network) serveFiles(c *conn) {
	defer c.Close()
	c.raw.in = bufio.NewReaderSize(c.raw.Conn, fileBufferSize)
	for n.handler.Files != nil && c.SetDeadline(time.Now().Add(fileTimeout)) == nil {
		head, err := readFrame(c)
		if err != nil || c.SetDeadline(time.Now().Add(fileTimeout)) != nil {
			return
		}
		size, err := readLength(c)
		if err != nil {
			return
		}
		body := io.LimitReader(c, size)
		answer := n.handler.Files(head, body)
		if _, err := io.Copy(io.Discard, body); err != nil {
			return
		}
		if _, err := c.Write(frame(answer)); err != nil {
			return
		}
	}
}

func frame(b []byte) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...) }

func readLength(r io.Reader) (int64, error) {
	var n uint32
	err := binary.Read(r, binary.BigEndian, &n)
	if n > maxFileFrame {
		err = fmt.Errorf("a call about files has %d bytes: limit %d", n, maxFileFrame)
	}
	return int64(n), err
}

func readFrame(r io.Reader) ([]byte, error) {
	n, err := readLength(r)
	if err != nil {
		return nil, err
	}
	b := make([]byte, n)
	_, err = io.ReadFull(r, b)
	return b, err
}
