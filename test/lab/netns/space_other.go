//go:build !linux

package netns

import (
	"errors"
	"os"
)

var errLinux = errors.New("network namespaces need Linux")

func newSpace() (*space, error) { return nil, errLinux }

func (s *space) do(func()) error { return errLinux }

func (s *space) openTun(string) (*os.File, error) { return nil, errLinux }
