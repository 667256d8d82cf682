//go:build !unix

package wire

const canReadSocket = false

func (in *Input) readSocket(uintptr) bool { return true }
