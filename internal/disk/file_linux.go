package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Allocate gives an empty file its size, with blocks behind it where the file system can.
func Allocate(f *os.File, size int64) error {
	err := onDescriptor(f, func(fd int) error { return unix.Fallocate(fd, 0, 0, size) })
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return f.Truncate(size)
	}
	return err
}

// SyncData makes what was written to a file durable, and its size if that has changed, but not
// its times, which would cost a second write.
func SyncData(f *os.File) error { return onDescriptor(f, unix.Fdatasync) }

// Uncache tells the kernel that nobody will soon read the first n bytes of a file.
func Uncache(f *os.File, n int64) {
	_ = onDescriptor(f, func(fd int) error { return unix.Fadvise(fd, 0, n, unix.FADV_DONTNEED) }) // it is only advice
}

// onDescriptor runs a system call on a file, again if a signal interrupts it.
func onDescriptor(f *os.File, call func(fd int) error) error {
	c, err := f.SyscallConn()
	if err != nil {
		return err
	}
	outer := c.Control(func(fd uintptr) {
		for err = call(int(fd)); err == unix.EINTR; err = call(int(fd)) {
		}
	})
	return errors.Join(outer, err)
}

// willNeed says that mapped memory will be read soon. It is harmless for any other address.
func willNeed(address, size uintptr) {
	const most = 128 << 10 // for some disks, the kernel ignores the rest of a call
	for done := uintptr(0); done < size; done += most {
		unix.Syscall(unix.SYS_MADVISE, address+done, most, unix.MADV_WILLNEED) //nolint:errcheck // only advice
	}
}
