package wire

import (
	"io"
	"net"
	"time"
)

// HangUp closes a connection gracefully, so that the peer receives everything that was sent to it.
//
// Closing a TCP connection with unread input sends a reset, which can make the peer discard data
// that it has not read yet. So HangUp first half-closes the connection, and then drains its input
// for up to a second, until the peer closes too (a lingering close).
func HangUp(nc net.Conn) {
	defer nc.Close()
	half, ok := nc.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil || nc.SetReadDeadline(time.Now().Add(time.Second)) != nil {
		return
	}
	_, _ = io.Copy(io.Discard, nc) // this only waits for the peer to close
}
