package loadtest

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
)

// burners are processes that keep CPUs busy. Each one ends when its standard input does.
// So none of them outlives this process.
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
		b.cmds, b.pipes = append(b.cmds, cmd), append(b.pipes, pipe)
	}
	return b, nil
}

// close ends the processes. It returns an error if one of them has ended earlier.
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
