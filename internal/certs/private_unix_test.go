//go:build unix

package certs

import (
	"os"
	"testing"
)

func TestIsPrivate(t *testing.T) {
	for _, c := range []struct {
		mode  os.FileMode
		owner uint32
		user  int
		want  bool
	}{
		{0o600, 1000, 1000, true},
		{0o400, 0, 0, true},
		{0o640, 1000, 1000, false},
		{0o440, 0, 1000, true}, // a secret in Kubernetes
		{0o640, 0, 1000, true},
		{0o640, 0, 0, false}, // root needs no group
		{0o660, 0, 1000, false},
		{0o444, 0, 1000, false},
	} {
		if got := isPrivate(c.mode, c.owner, c.user); got != c.want {
			t.Errorf("mode %04o of user %d, read by user %d: %v", c.mode, c.owner, c.user, got)
		}
	}
}
