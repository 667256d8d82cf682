package matrix

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/overlay"
)

// clockScenarios returns the scenarios with wrong clocks.
func clockScenarios() []scenario {
	return []scenario{{
		name: "clocks",
		fault: "the clock of the leader, and then of a follower, is a year ahead and a year behind; half of the " +
			"time, that node is then killed",
		expect: "at every node, users log in with old and new tokens that expire in an hour; a token for 1 s " +
			"expires; the times of messages are right; status names the node",
		needs: []requirement{needGo},
		run:   wrongClocks,
	}}
}

var needGo = needBinary("go")

// buildClockSkewBinary builds a copy of this test binary whose wall clock can be shifted at run time.
//
// There is no other way to shift the clock of one process: Go reads it through the vDSO, which
// neither a preloaded library nor a tracer intercepts; time namespaces shift only the monotonic
// clocks; and the machine's clock is shared. So an overlay patches time.Now to add an offset from a
// file. Monotonic readings and timers are unaffected, as when an administrator or NTP sets a clock.
var buildClockSkewBinary = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", err
	}
	dir, src := filepath.Dir(harness.Binary), filepath.Join(strings.TrimSpace(string(out)), "src", "time")
	b, err := os.ReadFile(filepath.Join(src, "time.go"))
	if err != nil {
		return "", err
	}
	const now = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if !strings.Contains(string(b), now) {
		return "", fmt.Errorf("%s does not have the lines that are to be changed:\n%s", src, now)
	}
	list, err := overlay.Write(dir, map[string]string{
		filepath.Join(src, "time.go"): strings.Replace(string(b), now, now+"\tsec += jumpSeconds.Load()\n", 1),
		filepath.Join(src, "jump.go"): clockOffsetSource,
	})
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "clocked")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", list, "-o", binary).CombinedOutput(); err != nil {
		return "", fmt.Errorf("go test -c: %w\n%s", err, out)
	}
	return binary, nil
})

// clockOffsetSource is an extra file for package time. It polls the offset file every 10 ms in a
// goroutine, because time.Now is called in places that must not block.
const clockOffsetSource = `package time

import (
	"sync/atomic"
	"syscall"
)

var jumpSeconds atomic.Int64

func init() {
	if path, ok := syscall.Getenv("CLOCK_FILE"); ok {
		jumpSeconds.Store(readJump(path))
		go func() {
			for {
				Sleep(10 * Millisecond)
				jumpSeconds.Store(readJump(path))
			}
		}()
	}
}

func readJump(path string) (seconds int64) {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer syscall.Close(fd)
	var buf [20]byte
	n, _ := syscall.Read(fd, buf[:])
	sign := int64(1)
	for i := 0; i < n; i++ {
		switch b := buf[i]; {
		case b == '-':
			sign = -1
		case b >= '0' && b <= '9':
			seconds = seconds*10 + int64(b-'0')
		}
	}
	return sign * seconds
}
`

// setClock sets the offset of a node's wall clock.
func (e *env) setClock(n *local.Node, by time.Duration) {
	e.Helper()
	tmp := clockFile(e.dir, n.Name) + ".new"
	err := os.WriteFile(tmp, fmt.Append(nil, int64(by/time.Second)), 0o600)
	if err == nil {
		err = os.Rename(tmp, clockFile(e.dir, n.Name))
	}
	if err != nil {
		e.Fatal(err)
	}
}

func clockFile(dir, node string) string { return filepath.Join(dir, node+".clock") }

const year = 365 * 24 * time.Hour

func wrongClocks(e *env) {
	binary, err := buildClockSkewBinary()
	if err != nil {
		e.Fatal(err)
	}
	e.start(setup{linearizability: true, configure: func(cfg *local.Config) {
		cfg.Wrap = func(node string, argv []string) []string {
			return append([]string{"env", "CLOCK_FILE=" + clockFile(cfg.Dir, node), binary}, argv[1:]...)
		}
	}})
	const user, password = "holder", "a password for the clocks"
	harness.MustDo(e.T, parley.NewSession(e.monitor.client), parley.CreateUser{Name: user, Password: password})
	owner := parley.Credentials{User: user, Password: password}
	as := func(c parley.Credentials, n *local.Node) *client.Client {
		return harness.NewClientWith(e.T, client.Config{Servers: []string{n.Client}, Any: true, Dial: e.Dial, Credentials: client.Static(c)})
	}
	do := func(c parley.Credentials, n *local.Node, command parley.Command) {
		e.Helper()
		cl := as(c, n)
		defer cl.Close()
		harness.MustDo(e.T, parley.NewSession(cl), command)
	}
	newToken := func(n *local.Node, expires time.Duration) parley.Credentials {
		e.Helper()
		text, hash := parley.NewToken(user)
		do(owner, n, parley.AddToken{User: user, Token: parley.Token{Hash: hash, Expires: time.Now().Add(expires)}})
		return parley.Credentials{Token: text}
	}
	old, short := newToken(e.leader(), time.Hour), newToken(e.leader(), time.Second)
	use := func() {
		e.Helper()
		for _, n := range e.Nodes() {
			do(old, n, parley.Send{To: user, Body: "old token at " + n.Name})
			do(newToken(n, time.Hour), n, parley.Send{To: user, Body: "new token at " + n.Name})
		}
	}
	began := time.Now()
	for i, by := range []time.Duration{year, -year, year, -year} {
		n := e.leader()
		if i >= 2 {
			n = e.follower()
		}
		e.fault(fmt.Sprintf("clock %+d days", by/(24*time.Hour)), "%s", n.Name)
		e.setClock(n, by)
		e.wantClockWarning(n)
		use()
		kill := e.rng.IntN(2) == 0
		if kill {
			e.fault("kill node with wrong clock", "%s", n.Name)
			n.Kill()
			e.load.AwaitAcks(200)
		}
		e.setClock(n, 0)
		if kill {
			e.startNode(n)
		}
		e.awaitReady()
		use()
	}
	e.healed()
	reader := as(old, e.leader())
	defer reader.Close()
	r, err := reader.Get(e.Context(), parley.Inbox{User: user})
	if err != nil || len(r.Messages) == 0 {
		e.Fatalf("%+v, %v", r, err)
	}
	for _, m := range r.Messages {
		if m.Time.Before(began.Add(-time.Second)) || m.Time.After(time.Now().Add(time.Second)) {
			e.Errorf("%q was sent since %v, but has the time %v", m.Body, began, m.Time)
		}
	}
	late := as(short, e.leader())
	defer late.Close()
	if r, err := late.Get(e.Context(), parley.Inbox{User: user, Limit: -1}); err != nil || r.Code != parley.CodeUnauthenticated {
		e.Errorf("a token for 1 s was made %v ago and still works: %+v, %v", time.Since(began), r, err)
	}
}

// wantClockWarning waits until the cluster's status warns about the clock of n.
func (e *env) wantClockWarning(n *local.Node) {
	e.Helper()
	var r parley.Result
	for end := time.Now().Add(wait.Timeout); time.Now().Before(end); time.Sleep(50 * time.Millisecond) { // between polls
		r, _ = e.monitor.client.Get(e.Context(), parley.Status{})
		if strings.Contains(r.Detail, n.Name+": the clock of this node shows ") {
			return
		}
	}
	e.Errorf("status does not say that the clock of %s is wrong: %q", n.Name, r.Detail)
}
