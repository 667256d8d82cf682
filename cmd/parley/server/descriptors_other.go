//go:build !unix

package server

// descriptorLimit is unknown on this system.
func descriptorLimit() (limit uint64, ok bool) { return 0, false }
