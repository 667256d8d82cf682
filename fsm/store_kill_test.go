package fsm

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"testing"
	"time"
)

// The seed and the length of the random log that TestKill's child process applies.
const killSeed, killLength = 11, 3000

// TestKill repeatedly kills a process that applies a log, until it reaches the end. The final state
// must be the same as without kills.
func TestKill(t *testing.T) {
	t.Parallel()
	if dir := os.Getenv("PARLEY_FSM_KILL_DIR"); dir != "" {
		applyHistory(t, dir)
		return
	}
	h := generate(t, rand.New(rand.NewPCG(killSeed, 0)), killLength)
	for kills := 0; kills < 3; { // a process may happen to finish before it is killed
		dir := t.TempDir()
		kills += killUntilDone(t, dir)
		if got := dump(t, start(t, Config{Dir: dir})); got != h.dump {
			t.Fatalf("got\n%s\nwant\n%s", got, h.dump)
		}
	}
}

// killUntilDone starts child processes and kills them at random times, until one has applied the
// whole log.
func killUntilDone(t *testing.T, dir string) (kills int) {
	for ; ; kills++ {
		cmd := exec.Command(os.Args[0], "-test.run=^TestKill$")
		// By default, the race detector sleeps at exit, and the child would be killed during that.
		cmd.Env = append(os.Environ(), "PARLEY_FSM_KILL_DIR="+dir, "GORACE=atexit_sleep_ms=0")
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		out.Read(make([]byte, 1)) // wait until the child is about to open the state
		timer := time.AfterFunc(time.Duration(rand.IntN(20+5*kills))*time.Millisecond, func() { cmd.Process.Kill() })
		err = cmd.Wait()
		timer.Stop()
		if err == nil {
			return kills
		}
		if cmd.ProcessState.Exited() {
			t.Fatalf("after %d kills: %v", kills, err)
		}
	}
}

// applyHistory runs in the child process. It applies the rest of the log, and requests a checkpoint
// before each entry.
func applyHistory(t *testing.T, dir string) {
	h := generate(t, rand.New(rand.NewPCG(killSeed, 0)), killLength)
	fmt.Println("begins")
	f := start(t, Config{Dir: dir})
	for i, l := range h.logs {
		f.requestCheckpoint()
		if r := f.Apply(l); r != ErrApplied {
			h.check(t, i, r)
		}
	}
}
