//go:build linux || darwin

package disk

import "golang.org/x/sys/unix"

// Space returns the bytes that this process can still write to the file system of path, and its total size.
func Space(path string) (free, size uint64, err error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return 0, 0, err
	}
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize), nil
}
