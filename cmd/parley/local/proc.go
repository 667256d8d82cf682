package local

import (
	"errors"
	"os/exec"
	"runtime"
)

var errClosed = errors.New("the cluster is closed")

// starter starts all processes from one OS thread, which lives as long as the cluster. Linux
// sends Pdeathsig when the thread that started a process exits, so no node outlives this process.
func (c *Cluster) starter() {
	runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
	for open := true; open; {
		select {
		case start := <-c.starts:
			start()
		case <-c.closing:
			open = false
		}
	}
	close(c.noStarts)
	<-c.killed
}

func (c *Cluster) startOnThread(cmd *exec.Cmd) error {
	result := make(chan error, 1)
	select {
	case c.starts <- func() { result <- cmd.Start() }:
		return <-result
	case <-c.closing:
		return errClosed
	}
}

// Close kills all running nodes and ends the goroutines of the cluster.
func (c *Cluster) Close() {
	c.close.Do(func() {
		close(c.closing)
		<-c.noStarts
		c.Kill()
		close(c.killed)
	})
	c.goroutines.Wait()
}
