//go:build unix && !linux

package local

import (
	"os/exec"
	"syscall"
)

// tieToParent gives the process its own process group, so that Ctrl-C reaches only the parent, which
// then stops it gracefully. Only Linux can kill a process when its parent dies.
func tieToParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
}
