package transport

import (
	"net"
	"time"
)

// TimedWriter writes to a connection with a timeout for each write. Resetting the deadline for every
// write is expensive, so it is reset lazily, and a write may take up to 10% longer than Timeout.
type TimedWriter struct {
	Conn    net.Conn
	Timeout time.Duration

	deadlineSet time.Time // when the deadline was last set
}

// Write implements [io.Writer]. Calls must not overlap.
func (w *TimedWriter) Write(b []byte) (int, error) {
	if time.Since(w.deadlineSet) > w.Timeout/10 {
		w.deadlineSet = time.Now()
		w.Conn.SetWriteDeadline(w.deadlineSet.Add(w.Timeout + w.Timeout/10))
	}
	return w.Conn.Write(b)
}
