package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Allocate extends an empty file to size, and preallocates its blocks if the file system supports that.
func Allocate(f *os.File, size int64) error {
	err := onDescriptor(f, func(fd int) error { return unix.Fallocate(fd, 0, 0, size) })
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return f.Truncate(size)
	}
	return err
}

// SyncData is fdatasync: it makes a file's content and size durable, but not its timestamps, which
// would cost a second write.
func SyncData(f *os.File) error { return onDescriptor(f, unix.Fdatasync) }

// Uncache advises the kernel to drop the first n bytes of a file from the page cache.
func Uncache(f *os.File, n int64) {
	_ = onDescriptor(f, func(fd int) error { return unix.Fadvise(fd, 0, n, unix.FADV_DONTNEED) }) // it is only advice
}

// onDescriptor runs a system call on a file's descriptor, and retries it on EINTR.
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

// willNeed advises the kernel to prefetch mapped memory. It is harmless for any other address.
func willNeed(address, size uintptr) {
	const step = 128 << 10 // for some disks, the kernel prefetches no more than this per call
	for done := uintptr(0); done < size; done += step {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, address+done, step, unix.MADV_WILLNEED) // only advice
	}
}
