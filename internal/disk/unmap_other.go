//go:build !linux

package disk

import "go.etcd.io/bbolt"

// ReleasePages does nothing on this system.
func ReleasePages(*bbolt.DB) {}
