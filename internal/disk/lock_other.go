//go:build !unix

package disk

import (
	"io"
	"os"
)

// Lock only opens the file, because this platform has no flock. The locks that bbolt takes on its
// own files are the only protection against a second process.
func Lock(path string, flags int) (io.Closer, error) {
	return os.OpenFile(path, flags, 0o600)
}
