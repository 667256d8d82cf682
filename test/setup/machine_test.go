package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// machine is a host of a site on which the Debian package is installed. It has namespaces of its own for
// the network, mounts and processes, and its own /etc and /var/lib.
type machine struct {
	site *site
	t    *testing.T
	name string
	addr string
	dir  string // has etc, lib (/var/lib) and bin (/usr/local/bin)

	holder *exec.Cmd // the parent of the machine's first process; nil while the machine is off
	power  io.Closer // the standard input of that process
}

func newMachine(s *site, name string) *machine {
	m := &machine{site: s, t: s.t, name: name, addr: s.network.Addr(name), dir: s.t.TempDir()}
	m.writeFile("etc/passwd", "root:x:0:0::/root:/bin/bash\nparley:x:999:999::/var/lib/parley:/usr/sbin/nologin\n")
	m.writeFile("etc/group", "root:x:0:\nparley:x:999:\n")
	m.writeFile("etc/hosts", "127.0.0.1 localhost\n")
	m.writeFile("etc/resolv.conf", "nameserver "+s.network.Addr(authorityHost)+"\n")
	m.writeFile("etc/ssl/certs/ca-certificates.crt", readFile(m.t, s.authority.RootsFile))
	m.writeFile("lib/journal", "")
	m.writeFile("bin/systemctl", readFile(m.t, "testdata/systemctl"))
	if err := os.Link(harness.Binary, filepath.Join(m.dir, "bin/parley")); err != nil {
		m.t.Fatal(err)
	}
	m.powerOn()
	m.t.Cleanup(func() {
		m.powerOff()
		if journal := m.journal(); m.t.Failed() && journal != "" {
			m.t.Logf("the log of the node on %s ends with:\n%s", name, journal[max(0, len(journal)-6000):])
		}
	})
	m.run("ip route add default via " + s.network.Addr(authorityHost))
	return m
}

// writeFile writes a file below m.dir that every user can read and execute.
func (m *machine) writeFile(name, text string) {
	m.t.Helper()
	path := filepath.Join(m.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
		m.t.Fatal(err)
	}
}

// journal returns what the node has logged.
func (m *machine) journal() string { return readFile(m.t, filepath.Join(m.dir, "lib/journal")) }

// powerOn starts the machine's first process, which waits for the end of its standard input. When it exits,
// the kernel kills all processes of the machine with SIGKILL, so none outlives even a crashed test.
func (m *machine) powerOn() {
	m.t.Helper()
	const first = "mount --bind etc /etc && mount --bind lib /var/lib && mount --bind bin /usr/local/bin && echo on && read"
	argv := m.site.network.Command(m.name, []string{"unshare", "--mount", "--pid", "--fork", "--mount-proc", "bash", "-c", first})
	holder := exec.Command(argv[0], argv[1:]...)
	holder.Dir, holder.Stderr = m.dir, m.t.Output()
	power, err := holder.StdinPipe()
	if err != nil {
		m.t.Fatal(err)
	}
	console, err := holder.StdoutPipe()
	if err != nil {
		m.t.Fatal(err)
	}
	if err := holder.Start(); err != nil {
		m.t.Fatal(err)
	}
	if _, err := io.ReadFull(console, make([]byte, len("on\n"))); err != nil {
		m.t.Fatalf("%s does not start: %v", m.name, holder.Wait())
	}
	m.holder, m.power = holder, power
}

// powerOff kills all processes of the machine with SIGKILL. Its kernel still refuses connections.
func (m *machine) powerOff() {
	if m.holder == nil {
		return
	}
	m.power.Close()
	m.holder.Wait()
	m.holder = nil
}

// boot powers the machine on, and starts the service if it is enabled.
func (m *machine) boot() {
	m.t.Helper()
	m.powerOn()
	m.run("systemctl is-enabled parley && systemctl start parley")
}

// enter wraps argv in nsenter, so that it runs on the machine.
func (m *machine) enter(argv ...string) []string {
	ns := fmt.Sprintf("/proc/%d/ns/", m.holder.Process.Pid)
	return append([]string{"nsenter", "--net=" + ns + "net", "--mount=" + ns + "mnt", "--pid=" + ns + "pid_for_children", "--"}, argv...)
}

// jobTimeout limits a command. The longest ones wait for several orders of a certificate.
const jobTimeout = 4 * wait.Timeout

// job is a shell script that runs as root on a machine.
type job struct {
	t      *testing.T
	what   string
	exited chan struct{}
	err    error // valid after exited is closed

	mu  sync.Mutex
	out bytes.Buffer // standard output and standard error
}

// start runs a script in the background. It stops at the first command that fails.
func (m *machine) start(script string) *job {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), jobTimeout)
	argv := m.enter("bash", "-e", "-c", script)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	j := &job{t: m.t, what: m.name + "# " + strings.TrimSpace(script), exited: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = j, j, wait.Timeout
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	go func() {
		defer cancel()
		j.err = cmd.Wait()
		close(j.exited)
	}()
	return j
}

// run runs a script that must succeed, and returns its output.
func (m *machine) run(script string) string {
	m.t.Helper()
	return m.start(script).succeeds()
}

// try runs a script, and returns its output. The error has the output, too.
func (m *machine) try(script string) (string, error) {
	m.t.Helper()
	j := m.start(script)
	<-j.exited
	if j.err != nil {
		return j.output(), fmt.Errorf("%s: %w\n%s", j.what, j.err, j.output())
	}
	return j.output(), nil
}

func (j *job) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.out.Write(p)
}

func (j *job) output() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.out.String()
}

// hasExited reports whether the script has exited, and its output is complete.
func (j *job) hasExited() bool {
	select {
	case <-j.exited:
		return true
	default:
		return false
	}
}

// succeeds waits for the script, which must exit with status 0, and returns its output.
func (j *job) succeeds() string {
	j.t.Helper()
	<-j.exited
	j.t.Logf("%s\n%s", j.what, j.output())
	if j.err != nil {
		j.t.Fatalf("the command above failed: %v", j.err)
	}
	return j.output()
}

// fails waits for the script, which must exit with status 1 and print each of the texts.
// The error must not repeat a reason that the command has printed while it was waiting.
func (j *job) fails(texts ...string) string {
	j.t.Helper()
	<-j.exited
	j.t.Logf("%s\n%s", j.what, j.output())
	if exit, ok := errors.AsType[*exec.ExitError](j.err); !ok || exit.ExitCode() != 1 {
		j.t.Fatalf("the command above must exit with status 1: %v", j.err)
	}
	for _, text := range texts {
		if !strings.Contains(j.output(), text) {
			j.t.Fatalf("the command above does not say %q", text)
		}
	}
	_, final, _ := strings.Cut(j.output(), "\nparley: ")
	for line := range strings.Lines(strings.TrimSuffix(j.output(), final)) {
		if reason, ok := strings.CutPrefix(line, "    "); ok && strings.Contains(final, strings.TrimSpace(reason)) {
			j.t.Errorf("the command above says %q twice", reason)
		}
	}
	return j.output()
}

// prints waits until the script has printed a text.
func (j *job) prints(text string) {
	j.t.Helper()
	harness.EventuallyWithin(j.t, jobTimeout, func() error {
		exited := j.hasExited()
		if strings.Contains(j.output(), text) {
			return nil
		}
		err := fmt.Errorf("%s\ndoes not say %q:\n%s", j.what, text, j.output())
		if exited {
			j.t.Fatal(err)
		}
		return err
	})
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
