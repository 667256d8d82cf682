//go:build !linux

package netns

import "errors"

var errLinux = errors.New("network namespaces need Linux")

func newSpace() (*space, error) { return nil, errLinux }

func (s *space) do(func()) error { return errLinux }
