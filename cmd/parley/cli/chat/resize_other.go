//go:build !unix

package chat

// onResize does nothing on systems without SIGWINCH.
func onResize(func()) (stop func()) { return func() {} }
