//go:build !linux

package server

import "net"

func peerUser(*net.UnixConn) (uid int, known bool, err error) { return 0, false, nil }
