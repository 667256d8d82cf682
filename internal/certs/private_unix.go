//go:build unix

package certs

import (
	"fmt"
	"os"
	"syscall"
)

// checkPrivate returns an error if others can read a private key.
func checkPrivate(file string) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	if mode := info.Mode().Perm(); !isPrivate(mode, info.Sys().(*syscall.Stat_t).Uid, os.Geteuid()) {
		return fmt.Errorf("private key %s can be read or changed by others (mode %04o): run chmod 600 %s", file, mode, file)
	}
	return nil
}

// isPrivate reports whether only this process's user can read a file. A file that belongs to root may
// also be readable by its group, because that is how Kubernetes, for example, hands a secret to a
// process of another user.
func isPrivate(mode os.FileMode, owner uint32, user int) bool {
	if owner == 0 && user != 0 {
		mode &^= 0o040
	}
	return mode&0o077 == 0
}
