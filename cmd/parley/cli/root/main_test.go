package root

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
)

// TestMain installs the test binary as "parley" in PATH, for the scripts and for the clusters that
// tests start. So the real binary need not be built.
func TestMain(m *testing.M) {
	wait.Overlap()
	os.Setenv("GOMAXPROCS", "1") // hundreds of short-lived processes would spend more on threads than on work
	if filepath.Base(os.Args[0]) != "parley" {
		os.Setenv("PARLEY_CONFIG", os.DevNull) // this machine may run a real node
	}
	program := os.Args[0]
	testscript.Main(m, map[string]func(){"parley": func() {
		os.Args[0] = program // testscript has cut off the directory
		os.Exit(Main())
	}})
}

// TestScripts runs the scripts that need no cluster.
func TestScripts(t *testing.T) {
	t.Parallel()
	testscript.Run(t, testscript.Params{Dir: "testdata/script", RequireExplicitExec: true, Setup: cleanEnv, Cmds: scriptCmds()})
}

// scriptCmds returns our additional testscript commands. For example, `status 2 parley create` runs
// a program and checks its exit status.
func scriptCmds() map[string]func(ts *testscript.TestScript, neg bool, args []string) {
	return map[string]func(ts *testscript.TestScript, neg bool, args []string){
		"status": func(ts *testscript.TestScript, neg bool, args []string) {
			if neg || len(args) < 2 {
				ts.Fatalf("usage: status N program [arg...]")
			}
			got := 0
			if err := ts.Exec(args[1], args[2:]...); err != nil {
				var exit *exec.ExitError
				if !errors.As(err, &exit) {
					ts.Fatalf("%v", err)
				}
				got = exit.ExitCode()
			}
			if strconv.Itoa(got) != args[0] {
				ts.Fatalf("exit status %d, want %s", got, args[0])
			}
		},
		// capture NAME REGEXP sets a variable to the first group of a match in the last output.
		"capture": func(ts *testscript.TestScript, _ bool, args []string) {
			match := regexp.MustCompile(args[1]).FindStringSubmatch(ts.ReadFile("stdout"))
			if match == nil {
				ts.Fatalf("no match for %s", args[1])
			}
			ts.Setenv(args[0], match[1])
		},
		// settled waits until one member leads and all others follow: other scripts
		// keep the cluster busy.
		"settled": func(ts *testscript.TestScript, _ bool, args []string) {
			var out []byte
			for deadline := time.Now().Add(wait.Timeout); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
				out, _ = exec.Command("parley", "status", "--servers", ts.Getenv(args[0])).Output()
				if s := string(out); strings.Count(s, " leader ") == 1 && strings.Count(s, " follower ") == 2 && strings.Count(s, " yes\n") == 3 {
					return
				}
			}
			ts.Fatalf("not settled:\n%s", out)
		},
	}
}

// noConfigEnv keeps a command from reading the config file of a real node on this machine.
const noConfigEnv = "PARLEY_CONFIG=" + os.DevNull

// cleanEnv keeps settings of whoever runs the tests out of the scripts.
func cleanEnv(env *testscript.Env) error {
	vars := []string{"GOMAXPROCS=1", noConfigEnv} // as in TestMain
	for _, kv := range env.Vars {
		if !strings.HasPrefix(kv, "PARLEY_") {
			vars = append(vars, kv)
		}
	}
	env.Vars = vars
	return nil
}

// devProcess is a running `parley dev`.
type devProcess struct {
	t       *testing.T
	dir     string
	cmd     *exec.Cmd
	out     *bufio.Scanner
	clients []string // client addresses
	pids    []string
}

// Longer timeouts for client commands and for nodes. With the defaults, a short CPU stall on a busy
// machine would cause an election, and a longer one would fail a command.
const (
	longTimeoutEnv   = "PARLEY_TIMEOUT=1m"
	slowMachineFlags = "--heartbeat-timeout 3s --command-timeout 1m"
)

// startDev starts a cluster and waits until it is ready. It is stopped with the test.
func startDev(t *testing.T, dir string, args ...string) *devProcess {
	t.Helper()
	args = append([]string{"dev", "--dir", dir, "--client-port", "0", "--peer-port", "0", "--ops-port", "0", "--irc-port", "0"}, args...)
	args = append(append(args, "--"), strings.Fields(slowMachineFlags)...)
	d := &devProcess{t: t, dir: dir, cmd: exec.Command("parley", args...)}
	d.cmd.Stderr = os.Stderr
	stdout, err := d.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := d.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		d.cmd.Process.Kill()
		d.cmd.Wait()
		if t.Failed() {
			d.dumpLogs()
		}
	})
	d.out = bufio.NewScanner(stdout)
	for {
		line := d.line()
		if strings.HasPrefix(line, "ready") {
			return d
		}
		f := strings.Fields(line)
		if len(f) != 12 || f[0] != "node" || f[2] != "pid" || f[4] != "client" || f[6] != "peer" || f[8] != "ops" || f[10] != "irc" {
			t.Fatalf("parley dev printed %q", line)
		}
		d.pids = append(d.pids, f[3])
		d.clients = append(d.clients, f[5])
	}
}

// line reads the next line of the output. If none comes, the cluster is killed.
func (d *devProcess) line() string {
	d.t.Helper()
	late := time.AfterFunc(wait.Timeout, func() { d.cmd.Process.Kill() })
	defer late.Stop()
	if !d.out.Scan() {
		d.t.Fatalf("no more lines from parley dev: %v", d.cmd.Wait())
	}
	return d.out.Text()
}

// stop interrupts 'parley dev', as Ctrl-C does, and waits for it to exit.
func (d *devProcess) stop() {
	d.t.Helper()
	if err := d.cmd.Process.Signal(os.Interrupt); err != nil {
		d.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		io.Copy(io.Discard, d.cmd.Stdout.(io.Reader))
		ended <- nil
	}()
	if err := d.cmd.Wait(); err != nil {
		d.t.Errorf("parley dev ended with %v", err)
	}
	<-ended
}

func (d *devProcess) dumpLogs() {
	logs, _ := filepath.Glob(filepath.Join(d.dir, "*.log"))
	for _, log := range logs {
		b, _ := os.ReadFile(log)
		d.t.Logf("--- %s\n%s", log, b[max(0, len(b)-4000):])
	}
}

func (d *devProcess) servers() string { return strings.Join(d.clients, ",") }

// runParley runs parley and returns its output and exit status.
func runParley(t *testing.T, stdin string, args ...string) (stdout, stderr string, status int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "parley", args...)
	cmd.Env = append(os.Environ(), longTimeoutEnv)
	var out, errs strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &errs
	err := cmd.Run()
	if _, ok := err.(*exec.ExitError); err != nil && !ok {
		t.Fatal(err)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// TestCluster runs the scripts that need a cluster against one that they share.
func TestCluster(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	d := startDev(t, t.TempDir())
	t.Run("scripts", func(t *testing.T) {
		testscript.Run(t, testscript.Params{
			Dir: "testdata/cluster", RequireExplicitExec: true, Cmds: scriptCmds(),
			Setup: func(env *testscript.Env) error {
				if err := cleanEnv(env); err != nil {
					return err
				}
				env.Vars = append(env.Vars, longTimeoutEnv)
				env.Setenv("PARLEY_SERVERS", d.servers())
				env.Setenv("DATA", filepath.Join(d.dir, "n1"))
				for i, addr := range d.clients {
					env.Setenv("N"+strconv.Itoa(i+1), addr)
				}
				return freePorts(env)
			},
		})
	})
	d.stop()
}

// freePorts gives a script ports for a node of its own: PORT1, PORT2, PORT3.
func freePorts(env *testscript.Env) error {
	taken := map[int]bool{}
	for i := range 3 {
		port, err := local.FreePort("127.0.0.1", taken)
		if err != nil {
			return err
		}
		taken[port] = true
		env.Setenv("PORT"+strconv.Itoa(i+1), strconv.Itoa(port))
	}
	return nil
}

// TestDevKeepsDataAcrossRestarts stops a cluster and starts it again.
func TestDevKeepsDataAcrossRestarts(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	dir := t.TempDir()
	d := startDev(t, dir)
	if out, errs, status := runParley(t, "create ann\nsend ann hello\n", "chat", "--servers", d.servers()); status != 0 {
		t.Fatalf("status %d: %s%s", status, out, errs)
	}
	d.stop()
	d = startDev(t, dir)
	out, errs, status := runParley(t, "", "listen", "ann", "--drain", "--json", "--servers", d.servers())
	if status != 0 || !strings.Contains(out, `"body":"hello"`) {
		t.Errorf("status %d: %s%s", status, out, errs)
	}
	d.stop()
}

// TestDevStartsWhenLoginsAreRequired: dev itself has no login.
func TestDevStartsWhenLoginsAreRequired(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	dir := t.TempDir()
	d := startDev(t, dir, "--nodes", "1")
	socket := filepath.Join(dir, "n1", adminapi.SocketName)
	if _, errs, status := runParley(t, "", "admin", "policy", "auth", "required", "--admin-socket", socket); status != 0 {
		t.Fatal(errs)
	}
	d.stop()
	startDev(t, dir, "--nodes", "1").stop()
}

// TestDevShare checks that --share serves the web client on the machine's network address.
func TestDevShare(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	route, err := net.Dial("udp", "192.0.2.1:9") // sends nothing
	if err != nil {
		t.Skip("this machine has no network: ", err)
	}
	route.Close()
	d := startDev(t, t.TempDir(), "--share", "--nodes", "1")
	if strings.HasPrefix(d.clients[0], "127.") {
		t.Errorf("clients connect to %s", d.clients[0])
	}
	r, err := http.Get("http://" + d.clients[0])
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != 200 {
		t.Errorf("the web client: %s", r.Status)
	}
	if line := d.line(); !strings.HasPrefix(line, "everybody") {
		t.Errorf("printed %q", line)
	}
}

// TestDevRestartsDeadNodes kills a node.
func TestDevRestartsDeadNodes(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	d := startDev(t, t.TempDir(), "--restart-after", "100ms")
	// A successful command shows that the new cluster has committed its initial entries. Before
	// that, a leader without a majority could not shut down.
	if _, errs, status := runParley(t, "", "create", "ann", "--servers", d.servers()); status != 0 {
		t.Fatal(errs)
	}
	if err := exec.Command("kill", "-9", d.pids[1]).Run(); err != nil {
		t.Fatal(err)
	}
	line := d.line()
	if f := strings.Fields(line); len(f) != 12 || f[1] != "n2" || f[3] == d.pids[1] || f[5] != d.clients[1] {
		t.Errorf("parley dev printed %q", line)
	}
	d.stop() // n2 may still be starting
}

// TestWithoutQuorum kills one of two nodes, so that the other cannot decide anything.
func TestWithoutQuorum(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	d := startDev(t, t.TempDir(), "--nodes", "2", "--restart-after", "0")
	if err := exec.Command("kill", "-9", d.pids[1]).Run(); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "n1 notices that it is alone", func() bool {
		_, _, status := runParley(t, "", "status", "--servers", d.servers())
		return status == cli.ExitNoAnswer
	})
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"status"}, "no quorum: no leader; 1 of 2 nodes"},
		{[]string{"create", "ann", "--timeout", "1s"}, "not sent: "},
	} {
		_, errs, status := runParley(t, "", append(c.args, "--servers", d.servers())...)
		if status != cli.ExitNoAnswer || !strings.Contains(errs, c.want) {
			t.Errorf("%v: status %d, %s", c.args, status, errs)
		}
	}
}

// TestDevLeavesNothingBehind kills `parley dev` itself.
func TestDevLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	d := startDev(t, t.TempDir(), "--nodes", "1")
	d.cmd.Process.Kill()
	d.cmd.Wait()
	wait.Until(t, "its node ends", func() bool {
		b, err := os.ReadFile("/proc/" + d.pids[0] + "/stat")
		return err != nil || strings.Contains(string(b), ") Z ")
	})
}
