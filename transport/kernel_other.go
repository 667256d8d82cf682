//go:build !linux

package transport

import (
	"net"
	"syscall"
)

// limitUnsent does nothing on this system.
func limitUnsent(*net.TCPConn, int) error { return nil }

// limitSegments does nothing on this system.
func limitSegments(string, string, syscall.RawConn) error { return nil }

// kernelBytes returns zeros, because the sizes are not known on this system.
func kernelBytes(*net.TCPConn) (received, unsent int) { return 0, 0 }
