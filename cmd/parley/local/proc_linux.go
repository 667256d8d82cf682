package local

import (
	"os/exec"
	"syscall"
)

// tieToParent makes the kernel kill the process when its parent thread exits. It also gives it its
// own process group, so that Ctrl-C reaches only the parent, which then stops it gracefully.
func tieToParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
