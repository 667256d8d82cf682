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

// isPrivate reports whether only the user of this process can read a file. If the file belongs to
// root, its group can read it, too. Only so can root, such as Kubernetes, give a file to a process
// of another user.
func isPrivate(mode os.FileMode, owner uint32, user int) bool {
	if owner == 0 && user != 0 {
		mode &^= 0o040
	}
	return mode&0o077 == 0
}
