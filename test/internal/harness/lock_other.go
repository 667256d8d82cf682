//go:build !unix

package harness

import (
	"errors"
	"os"
)

// lockFile fails, because the tests that start nodes run only on Unix.
func lockFile(*os.File) error { return errors.ErrUnsupported }
