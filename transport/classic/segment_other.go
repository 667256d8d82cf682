//go:build !linux

package classic

import "net"

// writeFrame writes a frame. Unlike on Linux, it may share a TCP segment with the next one.
func writeFrame(nc net.Conn, frame []byte) (int, error) { return nc.Write(frame) }
