package classic

import (
	"net"
	"sync"
	"time"
)

// deadlines sets the read deadline of a connection. Each wait has its own deadline. When the
// drain begins, reading ends at once.
type deadlines struct {
	nc   net.Conn
	rest time.Duration // timeout for the rest of a frame after its first byte

	waits bool // the reader has blocked for the start of a frame; used only by the reading goroutine

	mu       sync.Mutex
	draining bool
}

// waiting sets the deadline for a wait. It is the callback that a [reader] calls before it blocks.
func (d *deadlines) waiting(w wait) {
	d.waits = d.waits || w == waitFrame
	d.mu.Lock()
	defer d.mu.Unlock()
	switch limit := w.limit(d.rest); {
	case d.draining:
	case limit == 0:
		d.nc.SetReadDeadline(time.Time{})
	default:
		d.nc.SetReadDeadline(time.Now().Add(limit))
	}
}

// waited reports whether the node had to wait for the frame that it has just read. If not, the client
// pipelined it behind the previous one.
func (d *deadlines) waited() bool {
	waited := d.waits
	d.waits = false
	return waited
}

// drain interrupts the current read, and makes all later ones fail.
func (d *deadlines) drain() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.draining = true
	d.nc.SetReadDeadline(time.Unix(1, 0))
}
