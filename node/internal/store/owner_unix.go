//go:build unix

package store

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// ChownToOwner gives the node's files to the owner of the data directory, if this process runs as
// root. Without that, the node's own user could not open the files after a restore by root.
func (d *Dir) ChownToOwner() error {
	info, err := os.Stat(d.path)
	if err != nil {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 || os.Geteuid() != 0 {
		return nil
	}
	root, err := os.OpenRoot(d.path) // so that the owner cannot use a symlink to make root chown other files
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range []string{lockName, identityFile, d.data} {
		walked := fs.WalkDir(root.FS(), name, func(path string, _ fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			return root.Lchown(path, int(owner.Uid), int(owner.Gid))
		})
		// Some may be missing: a fresh subdirectory after Replace, and the identity file before Commit.
		if !errors.Is(walked, fs.ErrNotExist) {
			err = errors.Join(err, walked)
		}
	}
	return err
}
