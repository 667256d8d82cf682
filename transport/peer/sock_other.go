//go:build !linux

package peer

import "net"

// failFast does nothing, because TCP_USER_TIMEOUT is specific to Linux. Keep-alives and timeouts must do.
func failFast(net.Conn) error { return nil }
