//go:build unix

package server

import "syscall"

// descriptorLimit returns how many files this process can have open (RLIMIT_NOFILE). Go
// has raised the limit to its maximum.
func descriptorLimit() (limit uint64, ok bool) {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return 0, false
	}
	return uint64(r.Cur), true
}
