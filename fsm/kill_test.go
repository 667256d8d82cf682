package fsm

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"testing"
	"time"
)

// The child process of TestKill applies this history.
const killSeed, killLength = 11, 3000

// TestKill kills a process that applies a history, again and again, until it reaches the
// end. The state must be the same as without kills.
func TestKill(t *testing.T) {
	t.Parallel()
	if dir := os.Getenv("PARLEY_FSM_KILL_DIR"); dir != "" {
		applyHistory(t, dir)
		return
	}
	h := generate(t, rand.New(rand.NewPCG(killSeed, 0)), killLength)
	for kills := 0; kills < 3; { // by chance, a process ends before it is killed
		dir := t.TempDir()
		kills += killUntilDone(t, dir)
		if got := dump(t, start(t, Config{Dir: dir})); got != h.dump {
			t.Fatalf("got\n%s\nwant\n%s", got, h.dump)
		}
	}
}

// killUntilDone starts processes and kills them at random times, until one has applied the whole history.
func killUntilDone(t *testing.T, dir string) (kills int) {
	for ; ; kills++ {
		cmd := exec.Command(os.Args[0], "-test.run=^TestKill$")
		cmd.Env = append(os.Environ(), "PARLEY_FSM_KILL_DIR="+dir, "GORACE=atexit_sleep_ms=0") // else it would be killed while it sleeps
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		out.Read(make([]byte, 1)) // it begins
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

// applyHistory applies the rest of the history. Checkpoints go on all the time.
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
