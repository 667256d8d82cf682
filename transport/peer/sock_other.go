//go:build !linux

package peer

import (
	"errors"
	"net"
	"syscall"
)

// failFast does nothing, because TCP_USER_TIMEOUT is specific to Linux. Keep-alives and timeouts must do.
func failFast(net.Conn) error { return nil }

// canLimitSegments is false, because other systems do not announce a socket's own segment size when it connects.
const canLimitSegments = false

func limitSegments(syscall.RawConn, int) error { return errors.ErrUnsupported }
