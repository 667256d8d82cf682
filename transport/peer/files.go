package peer

import (
	"bufio"
	"cmp"
	"container/list"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/internal/progress"
)

// File transfers have connections of their own, to avoid head-of-line blocking of heartbeats and
// commands. A connection carries one call at a time:
//
//	u32 n | n bytes: head | u32 n | n bytes: body      and back:   u32 n | n bytes: answer
//
// While the body arrives, the callee sends the u32 stillReceiving from time to time. The caller could not
// see that progress otherwise, because its kernel takes much of the body at once.
const (
	transferConns = 8 // maximum connections to each node for calls without a deadline, dialed on demand
	promptConns   = 4 // the same for calls with a deadline, which must not wait behind transfers
	maxFileFrame  = 2 << 20
	fileIdle      = 5 * time.Second // the caller closes its connections after this long without a call
	fileTimeout   = time.Minute     // the callee closes a connection that makes no progress for this long

	stillReceiving      = math.MaxUint32
	stillReceivingEvery = time.Second
)

// fileBufferSize is how many bytes of a file are transferred in one system call.
const fileBufferSize = 256 << 10

var fileBuffers = sync.Pool{New: func() any { return new([fileBufferSize]byte) }}

// socket is the connection beneath TLS, with optional buffers. TLS makes a system call for each record
// of 16 KiB, thousands for a large file. So file connections buffer the direction that carries calls.
type socket struct {
	net.Conn
	segmentSize int // the maximum that was set when it was dialed; 0 for the default

	in  *bufio.Reader // can be nil
	out *bufio.Writer // can be nil

	outMu sync.Mutex // guards out: TLS also writes from Read, to send an alert
}

func (s *socket) Read(b []byte) (int, error) {
	if s.in != nil {
		return s.in.Read(b)
	}
	return s.Conn.Read(b)
}

func (s *socket) Write(b []byte) (int, error) {
	if s.out != nil {
		s.outMu.Lock()
		defer s.outMu.Unlock()
		return s.out.Write(b)
	}
	return s.Conn.Write(b)
}

func (s *socket) flush() error {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	return s.out.Flush()
}

// filePool is the pool of file connections to one node.
type filePool struct {
	transfers, prompt *fileLane
	idle              chan *conn
	idleTimer         *time.Timer // calls closeIdle
}

func newFilePool() *filePool {
	p := &filePool{
		transfers: newFileLane(transferConns), prompt: newFileLane(promptConns),
		idle: make(chan *conn, transferConns+promptConns),
	}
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

// fileLane limits the concurrent calls of one kind. A call that waits for its turn makes progress
// as long as the calls ahead of it do.
type fileLane struct {
	busy chan struct{} // semaphore with one slot for each connection in use

	mu      sync.Mutex
	waiting list.List // of the context.Context of each call that waits for a slot
}

func newFileLane(conns int) *fileLane { return &fileLane{busy: make(chan struct{}, conns)} }

// enter waits for a slot, or until ctx is done. After a success, the caller must call leave.
func (l *fileLane) enter(ctx context.Context) error {
	l.mu.Lock()
	waiter := l.waiting.PushBack(ctx)
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.waiting.Remove(waiter)
	}()
	select {
	case l.busy <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l *fileLane) leave() { <-l.busy }

// reportToWaiting reports progress to all calls that wait for a slot.
func (l *fileLane) reportToWaiting() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for waiter := l.waiting.Front(); waiter != nil; waiter = waiter.Next() {
		progress.Report(waiter.Value.(context.Context))
	}
}

// CallFiles sends a call to [Handler].Files of the node, and waits for the answer. The call may arrive twice.
// It has no timeout of its own, and tells [progress.Report] when bytes reach either end.
func (p *Peer) CallFiles(ctx context.Context, head []byte, body *io.SectionReader) ([]byte, error) {
	if err := p.Err(); err != nil { // calls for a node that is gone must not pile up
		p.notify()
		return nil, err
	}
	lane := p.files.transfers
	if _, ok := ctx.Deadline(); ok {
		lane = p.files.prompt
	}
	if err := lane.enter(ctx); err != nil {
		return nil, err
	}
	defer lane.leave()
	ctx = progress.WithObserver(ctx, lane.reportToWaiting)
	for {
		c, reused, err := p.fileConn(ctx)
		if err != nil {
			return nil, err
		}
		stop := context.AfterFunc(ctx, func() { _ = c.closeRaw() }) // it may be closed already
		answer, err := exchange(ctx, c, c.raw.flush, head, body)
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

// exchange makes one call on c, whose writes are buffered until flush. It closes c if the call fails.
func exchange(ctx context.Context, c net.Conn, flush func() error, head []byte, body *io.SectionReader) ([]byte, error) {
	sent := make(chan error, 1)
	go func() {
		err := writeCall(c, head, body)
		if err == nil {
			err = flush()
		}
		if err != nil {
			c.Close()
		}
		sent <- err
	}()
	answer, err := readFrame(observedReader{c, func() { progress.Report(ctx) }})
	if err != nil {
		c.Close()
	}
	return answer, cmp.Or(<-sent, err)
}

func writeCall(w io.Writer, head []byte, body *io.SectionReader) error {
	if _, err := w.Write(binary.BigEndian.AppendUint32(frame(head), uint32(body.Size()))); err != nil {
		return err
	}
	buf := fileBuffers.Get().(*[fileBufferSize]byte)
	defer fileBuffers.Put(buf)
	_, err := io.CopyBuffer(w, io.NewSectionReader(body, 0, body.Size()), buf[:])
	return err
}

// observedReader calls onRead whenever bytes have been read.
type observedReader struct {
	r      io.Reader
	onRead func()
}

func (o observedReader) Read(b []byte) (int, error) {
	n, err := o.r.Read(b)
	if n > 0 {
		o.onRead()
	}
	return n, err
}

// serveFiles answers calls until the connection fails or is idle.
func (n *Network) serveFiles(c *conn) {
	defer c.Close()
	c.raw.in = bufio.NewReaderSize(c.raw.Conn, fileBufferSize)
	for n.handler.Files != nil {
		if serveFileCall(c, n.handler.Files) != nil {
			return
		}
	}
}

// serveFileCall waits for one call on c, and answers it.
func serveFileCall(c net.Conn, handle func(head []byte, body io.Reader) []byte) error {
	extendDeadline := func() {
		c.SetDeadline(time.Now().Add(fileTimeout))
	}
	extendDeadline()
	head, err := readFrame(c)
	if err != nil {
		return err
	}
	extendDeadline()
	size, err := readLength(c)
	if err != nil {
		return err
	}
	told := time.Now()
	body := observedReader{io.LimitReader(c, size), func() {
		if time.Since(told) >= stillReceivingEvery {
			told = time.Now()
			extendDeadline()
			_, _ = c.Write(binary.BigEndian.AppendUint32(nil, stillReceiving)) // writing the answer fails, too
		}
	}}
	answer := handle(head, body)
	if _, err := io.Copy(io.Discard, body); err != nil {
		return err
	}
	for chunk := range slices.Chunk(frame(answer), answerChunk) {
		extendDeadline()
		if _, err := c.Write(chunk); err != nil {
			return err
		}
	}
	return nil
}

// answerChunk is how many bytes of an answer are written under one deadline.
const answerChunk = 64 << 10

func frame(b []byte) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...) }

// readLength reads the length of a frame. It skips any stillReceiving before it.
func readLength(r io.Reader) (int64, error) {
	n := uint32(stillReceiving)
	for n == stillReceiving {
		if err := binary.Read(r, binary.BigEndian, &n); err != nil {
			return 0, err
		}
	}
	if n > maxFileFrame {
		return 0, fmt.Errorf("a call about files has %d bytes: limit %d", n, maxFileFrame)
	}
	return int64(n), nil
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
