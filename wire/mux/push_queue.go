package mux

import (
	"runtime"
	"sync"

	"github.com/parley-chat/parley/api/parley"
)

// pushQueue is a worker pool that lets the watches of all connections push in FIFO order. It has up
// to GOMAXPROCS goroutines, which exist only while there is something to push.
//
// It batches naturally: on a busy node a watch waits longer for its turn, so more messages are
// ready and go out in one write, which lowers the cost per message.
type pushQueue struct {
	mu      sync.Mutex
	queue   []*serverWatch
	running int // goroutines
}

// add schedules a push for w, which must not be in the queue already.
func (q *pushQueue) add(w *serverWatch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queue = append(q.queue, w)
	if q.running < runtime.GOMAXPROCS(0) {
		q.running++
		go q.run()
	}
}

func (q *pushQueue) run() {
	var ms []parley.Message
	for w := q.next(); w != nil; w = q.next() {
		ms = w.push(ms)
		runtime.Gosched() // so that Raft and commands need not wait for all watches
	}
}

// next dequeues a watch. If it returns nil, the calling worker must exit.
func (q *pushQueue) next() *serverWatch {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.queue) == 0 {
		q.queue = nil
		q.running--
		return nil
	}
	w := q.queue[0]
	q.queue[0] = nil
	q.queue = q.queue[1:]
	return w
}
