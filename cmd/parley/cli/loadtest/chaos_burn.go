package loadtest

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
)

// burners are busy-looping processes that compete with the nodes for CPU time. Each exits when its
// standard input closes, so none outlives this process.
type burners struct {
	cmds  []*exec.Cmd
	pipes []io.Closer
}

// startBurners starts n processes.
func startBurners(n int) (*burners, error) {
	b := new(burners)
	for range n {
		cmd := exec.Command("sh", "-c", "while :; do :; done & read _; kill $!; wait")
		pipe, err := cmd.StdinPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("--burners: %w", err), b.close())
		}
		b.cmds = append(b.cmds, cmd)
		b.pipes = append(b.pipes, pipe)
	}
	return b, nil
}

// close stops the processes. It returns an error if one of them had failed.
func (b *burners) close() error {
	var errs []error
	for i, cmd := range b.cmds {
		errs = append(errs, b.pipes[i].Close())
		if err := cmd.Wait(); err != nil {
			errs = append(errs, fmt.Errorf("--burners: a process has failed: %w", err))
		}
	}
	return errors.Join(errs...)
}
