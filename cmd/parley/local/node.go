package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// ErrNotRunning is returned for a node whose process does not run.
var ErrNotRunning = errors.New("not running")

// Node is one node of the cluster. It is safe for concurrent use.
type Node struct {
	Name   string
	Client string // host:port of the client listener
	Peer   string // host:port of the peer listener
	Ops    string // host:port of the ops listener
	IRC    string // host:port of the IRC listener; "": none. Set it before Start
	Data   string // data directory
	Log    string // log file, appended to at each start

	c *Cluster

	mu   sync.Mutex
	proc *process // the last one; nil before the first start
}

// process is one process of a node.
type process struct {
	cmd     *exec.Cmd
	logFrom int64 // position of its first output in the log
	began   time.Time
	done    chan struct{} // closed when the process has exited
	err     error         // valid once done is closed
	wanted  bool          // Kill or Stop was called; guarded by Node.mu
}

func (p *process) running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Start starts the process. args are further flags for this start.
func (n *Node) Start(args ...string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.proc.running() {
		return fmt.Errorf("%s: already running", n.Name)
	}
	log, logFrom, err := openLog(n.Log)
	if err != nil {
		return err
	}
	defer log.Close() // the process has its own descriptor
	argv := n.argv(args)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = append(environ(), "PARLEY_JOIN_SECRET="+n.c.secret)
	cmd.Stdout, cmd.Stderr = log, log
	tieToParent(cmd)
	if err := n.c.startOnThread(cmd); err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	p := &process{cmd: cmd, logFrom: logFrom, began: time.Now(), done: make(chan struct{})}
	n.proc = p
	n.c.goroutines.Go(func() { n.wait(p) })
	return nil
}

// argv returns the command line of the node.
func (n *Node) argv(args []string) []string {
	argv := []string{
		n.c.cfg.Binary, "serve",
		"--name", n.Name, "--data", n.Data, "--members", n.c.Members(),
		"--client-listen", n.Client, "--peer-listen", n.Peer, "--ops-listen", n.Ops,
		"--client-plaintext", "--open",
	}
	if n.IRC != "" {
		argv = append(argv, "--irc-listen", n.IRC)
	}
	argv = append(argv, n.c.cfg.Args...)
	argv = append(argv, args...)
	if n.c.cfg.Wrap != nil {
		argv = n.c.cfg.Wrap(n.Name, argv)
	}
	return argv
}

// wait waits for the process to exit, and calls Config.OnExit.
func (n *Node) wait(p *process) {
	err := p.cmd.Wait()
	n.mu.Lock()
	p.err = err
	exit := Exit{Node: n, PID: p.cmd.Process.Pid, Err: err, Wanted: p.wanted, After: time.Since(p.began)}
	close(p.done)
	n.mu.Unlock()
	if n.c.cfg.OnExit != nil {
		n.c.cfg.OnExit(exit)
	}
}

// PID returns the process id, or 0 if the node does not run.
func (n *Node) PID() int {
	if p := n.current(); p.running() {
		return p.cmd.Process.Pid
	}
	return 0
}

// Exited returns a channel that is closed when the process has exited. If the node is not
// running, the channel is already closed.
func (n *Node) Exited() <-chan struct{} {
	if p := n.current(); p != nil {
		return p.done
	}
	closed := make(chan struct{})
	close(closed)
	return closed
}

func (n *Node) current() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc
}

// exitedUnexpectedly reports whether the process has exited without Kill or Stop.
func (n *Node) exitedUnexpectedly() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc != nil && !n.proc.running() && !n.proc.wanted
}

// signal sends a signal to the running process. wanted says that it is expected to exit as a result.
func (n *Node) signal(s os.Signal, wanted bool) (*process, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.proc.running() {
		return nil, fmt.Errorf("%s: %w", n.Name, ErrNotRunning)
	}
	n.proc.wanted = n.proc.wanted || wanted
	err := n.proc.cmd.Process.Signal(s)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return nil, fmt.Errorf("%s: %w", n.Name, err)
	}
	return n.proc, nil
}

// SendKill is like [Node.Kill], but does not wait. A process that is blocked on its disk can take
// a while to exit.
func (n *Node) SendKill() { _, _ = n.signal(os.Kill, true) }

// Kill sends SIGKILL, which also works on a paused process, and waits for the process to exit.
// It does nothing if the node is not running.
func (n *Node) Kill() {
	if p, err := n.signal(os.Kill, true); err == nil {
		<-p.done
	}
}

// Stop shuts the process down gracefully (SIGTERM) and waits for it to exit. After the timeout,
// or when ctx is done, it kills the process and returns an error. It does nothing if the node is
// not running.
func (n *Node) Stop(ctx context.Context) error {
	p, err := n.signal(sigTerm, true)
	if err != nil {
		if errors.Is(err, ErrNotRunning) {
			return nil
		}
		return err
	}
	_ = n.Resume() // a paused process cannot stop
	t := time.NewTimer(n.c.cfg.StopTimeout)
	defer t.Stop()
	select {
	case <-p.done:
		if p.err != nil && !endedBy(p.err, sigTerm) { // the signal may have come before its handler was installed
			return fmt.Errorf("%s: %w: %s", n.Name, p.err, n.LastLog())
		}
		return nil
	case <-t.C:
		n.Kill()
		return fmt.Errorf("%s did not stop within %v: killed", n.Name, n.c.cfg.StopTimeout)
	case <-ctx.Done():
		n.Kill()
		return fmt.Errorf("%s: killed: %w", n.Name, context.Cause(ctx))
	}
}

// Restart kills the process if it runs, and starts a new one.
func (n *Node) Restart(args ...string) error {
	n.Kill()
	return n.Start(args...)
}

// Pause stops the process for a while (SIGSTOP). Its connections stay open.
func (n *Node) Pause() error {
	_, err := n.signal(sigStop, false)
	return err
}

// Resume ends a pause (SIGCONT).
func (n *Node) Resume() error {
	_, err := n.signal(sigCont, false)
	return err
}

// Wipe deletes the data of a node that does not run, as after a replacement of its disk. Its
// key goes, too, so it must join again.
func (n *Node) Wipe() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.proc.running() {
		return fmt.Errorf("%s: still running", n.Name)
	}
	return os.RemoveAll(n.Data)
}

// Ready returns nil if the node is ready, and otherwise the reason.
func (n *Node) Ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	body, err := n.Get(ctx, "/readyz")
	if err != nil {
		return fmt.Errorf("%s: not ready: %w: %s", n.Name, err, body)
	}
	return nil
}

// Get fetches a path from the node's ops listener over HTTP. A status other than 200 is an error.
func (n *Node) Get(ctx context.Context, path string) (string, error) {
	return Get(ctx, n.c.cfg.Dial, n.Ops, path)
}

// Get fetches a path from an ops address over HTTP. A status other than 200 is an error, which the
// returned body explains. dial may be nil.
func Get(ctx context.Context, dial func(ctx context.Context, network, addr string) (net.Conn, error), addr, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return "", err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	res, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(io.LimitReader(res.Body, 16<<20))
	body := strings.TrimSpace(string(b))
	if err == nil && res.StatusCode != http.StatusOK {
		err = errors.New(res.Status)
	}
	return body, err
}

// WaitReady waits until the node is ready. It fails at once if the process exits or is not
// running.
func (n *Node) WaitReady(ctx context.Context) error {
	exited := n.Exited()
	tick := time.NewTicker(25 * time.Millisecond)
	defer tick.Stop()
	for {
		err := n.Ready(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-exited:
			return fmt.Errorf("%s ended before it was ready: %s", n.Name, n.LastLog())
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		case <-tick.C:
		}
	}
}
