package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/lab/grep"
)

const erasedText = "text-to-erase"

func smallStage(cfg *Config) { cfg.LogStageBytes = 128 << 10 }

// writeSecrets has carl send erasedText to ann, in a message and in a file. It writes a checkpoint.
func writeSecrets(t *testing.T, n *Node) {
	must(t, n, parley.CreateUser{Name: "ann"})
	must(t, n, parley.CreateUser{Name: "carl"})
	var f parley.File
	eventually(t, "an upload", func() bool {
		var err error
		f, err = n.Upload(t.Context(), parley.Upload{By: "carl", Name: erasedText, Body: strings.NewReader(erasedText)})
		return err == nil
	})
	must(t, n, parley.Send{
		From: "carl", To: "ann", Body: strings.Repeat(erasedText, 3000),
		Attributes: parley.MakeAttributes(map[string]string{parley.AttrFile: f.ID.String()}),
	})
	if err := n.fsm.Checkpoint(deadline(t, patience)); err != nil {
		t.Fatal(err)
	}
}

func eraseCarl(t *testing.T, n *Node) {
	for from, more := parley.MessageID(0), true; more; more = from != 0 {
		e, err := n.Erase(deadline(t, patience), "carl", from)
		if err != nil {
			t.Fatal(err)
		}
		from = e.Next
	}
}

// compact runs Compact, and returns the errors by node. report may be nil.
func compact(t *testing.T, n *Node, report func(Compaction)) map[string]string {
	t.Helper()
	if report == nil {
		report = func(Compaction) {}
	}
	outcomes, err := n.Compact(deadline(t, 3*patience), report)
	if err != nil {
		t.Error(err)
	}
	failures := make(map[string]string)
	for _, c := range outcomes {
		if c.Step != CompactDone {
			failures[c.Node] = c.Error
		}
	}
	return failures
}

func filesWithText(t *testing.T, dir string) []string {
	t.Helper()
	paths, err := grep.Files(dir, erasedText)
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// wantCompacted compacts the cluster, and checks that no file has erasedText.
func (c *cluster) wantCompacted(t *testing.T, via *Node, report func(Compaction)) {
	t.Helper()
	if failures := compact(t, via, report); len(failures) > 0 {
		t.Fatalf("not compacted: %v", failures)
	}
	if paths := filesWithText(t, c.dir); len(paths) > 0 {
		t.Errorf("the erased text is in %v", paths)
	}
}

// The environment of TestCrashDuringCompaction's child process, and its exit status at the crash.
const (
	crashDirEnv  = "PARLEY_COMPACT_DIR"
	crashStepEnv = "PARLEY_COMPACT_STEP"
	crashStatus  = 17
)

// TestCrashDuringCompaction ends a process at each step of a compaction, and after the last one. Its node
// has no peer that could make up for a loss.
func TestCrashDuringCompaction(t *testing.T) {
	t.Parallel()
	if dir := os.Getenv(crashDirEnv); dir != "" {
		crashDuringCompaction(t, dir)
		return
	}
	for step, ended := 1, false; !ended; step++ {
		c := clusterOfOne(t, t.TempDir())
		child := exec.Command(os.Args[0], "-test.run=^TestCrashDuringCompaction$")
		child.Env = append(os.Environ(), crashDirEnv+"="+c.dir, fmt.Sprint(crashStepEnv, "=", step), "GORACE=atexit_sleep_ms=0")
		out, err := child.CombinedOutput()
		if child.ProcessState.ExitCode() != crashStatus {
			t.Fatalf("step %d: %v\n%s", step, err, out)
		}
		ended = strings.Contains(string(out), string(CompactDone))

		n := c.startAlone("n1")
		got := inbox(t, n, "ann")
		if len(got) != 1+step || got[0].Attributes.Kind() != parley.KindRedacted {
			t.Fatalf("after a crash at step %d, ann has %d messages, want an erased one and %d more", step, len(got), step)
		}
		c.wantCompacted(t, n, nil)
		c.kill("n1")
	}
}

// clusterOfOne returns a cluster whose only node, n1, has its data below dir and is not running.
func clusterOfOne(t *testing.T, dir string) *cluster {
	c := newCluster(t, 0, smallStage)
	c.dir, c.names = dir, []string{"n1"}
	return c
}

// crashDuringCompaction runs in the child process. It sends a message at each step, until the one of its crash.
func crashDuringCompaction(t *testing.T, dir string) {
	c := clusterOfOne(t, dir)
	c.start("n1")
	n := c.leader()
	writeSecrets(t, n)
	eraseCarl(t, n)
	index, err := n.commitCompactionEntry(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	stepsLeft, _ := strconv.Atoi(os.Getenv(crashStepEnv))
	step := func(now Compaction) {
		must(t, n, parley.Send{To: "ann", Body: "acknowledged"})
		stepsLeft--
		if stepsLeft == 0 {
			fmt.Println(now.Step)
			os.Exit(crashStatus)
		}
	}
	if err := n.compactData(t.Context(), index, step); err != nil {
		t.Fatal(err)
	}
	step(Compaction{Step: CompactDone})
}

func TestCompactionsOverlapWhileTheLeaderChanges(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, smallStage)
	leader, follower := c.leader(), c.follower()
	writeSecrets(t, leader)
	eraseCarl(t, follower)
	must(t, leader, parley.CreateUser{Name: "box"})
	load := startLoad(t, c.all())
	var other sync.WaitGroup
	otherBegun, begin := context.WithCancel(t.Context())
	other.Go(func() {
		defer begin()
		if failures := compact(t, leader, func(Compaction) { begin() }); len(failures) > 0 {
			t.Errorf("the other compaction: %v", failures)
		}
	})
	transfer := sync.OnceFunc(func() {
		<-otherBegun.Done() // a compaction needs a leader to begin, and a busy machine may take long to elect one
		eventually(t, "a new leader", func() bool { return follower.HandOver(deadline(t, patience), follower.cfg.Name) == nil })
	})
	failures := compact(t, follower, func(Compaction) { transfer() })
	other.Wait()
	load.end(c.leader())
	if paths := filesWithText(t, c.dir); len(failures)+len(paths) > 0 {
		t.Errorf("not compacted: %v; the erased text is in %v", failures, paths)
	}
	c.sameDigest()
}

// unreachable is a network on which calls to a node that is not connected fail for good, and so are not retried.
type unreachable struct{ Network }

type unreachablePeer struct{ Peer }

func (u unreachable) Peer(name string) Peer { return unreachablePeer{u.Network.Peer(name)} }

func (u unreachablePeer) Call(ctx context.Context, method string, body []byte) ([]byte, error) {
	if method == callCompact && u.Err() != nil {
		return nil, parley.Errorf(parley.CodeUnsupported, "unreachable")
	}
	return u.Peer.Call(ctx, method, body)
}

func TestCompactNamesTheNodesThatFail(t *testing.T) {
	t.Parallel()
	var fullDisk atomic.Value // the directory of the node whose disk is full
	c := newCluster(t, 3, func(cfg *Config) {
		smallStage(cfg)
		cfg.Network = unreachable{cfg.Network}
		cfg.DiskSpace = func(dir string) (free, size uint64, err error) {
			if fullDisk.Load() == dir {
				return 1 << 20, 1 << 40, nil
			}
			return 1 << 39, 1 << 40, nil
		}
	})
	leader, down := c.leader(), c.follower().cfg.Name
	full := c.nodes[c.third(c.follower())]
	writeSecrets(t, leader)
	c.sameDigest()
	c.stop(down)
	eraseCarl(t, leader)
	fullDisk.Store(full.cfg.Dir)
	failures := compact(t, leader, nil)
	if len(failures) != 2 || !strings.Contains(failures[down], "does not answer") ||
		!strings.Contains(failures[full.cfg.Name], "make space") {
		t.Errorf("not compacted: %v", failures)
	}
	if paths := filesWithText(t, leader.cfg.Dir); len(paths) > 0 {
		t.Errorf("the erased text is in %v", paths)
	}

	// The node that was down has not applied the erasure yet, and the leader's log no longer has it.
	fullDisk.Store("")
	c.start(down)
	c.wantCompacted(t, leader, nil)
	c.sameDigest()
}

// A snapshot brings the free pages of its sender along.
func TestCompactRepeatsANodeThatGetsASnapshot(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, smallStage)
	leader := c.leader()
	var order []string
	c.wantCompacted(t, leader, func(now Compaction) {
		if !now.Ended() {
			return
		}
		order = append(order, now.Node)
		if len(order) != 3 {
			return
		}
		sink, err := c.nodes[order[1]].fsm.Snapshots().Create(1, 1, 1, leader.raft.GetConfiguration().Configuration(), 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(sink, erasedText)
		sink.Cancel()
	})
	if want := []string{leader.cfg.Name, order[1], order[2], order[1]}; !slices.Equal(order, want) {
		t.Errorf("compacted %v, want %v", order, want)
	}
}

func TestCompactWaitsForABackupAndStopsWithItsCaller(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, smallStage)
	n := c.leader()
	writeSecrets(t, n)
	release := n.Files().Hold()
	eraseCarl(t, n)
	ctx, cancel := context.WithCancel(deadline(t, patience))
	_, err := n.Compact(ctx, func(now Compaction) {
		if now.Step == CompactTransfer {
			cancel()
		}
	})
	if err != context.Canceled || len(filesWithText(t, n.dir.FilesPath())) == 0 {
		t.Fatalf("the backup has lost its file: %v", err)
	}
	job := n.compactor.latest
	job.lease.Reset(0)
	eventually(t, "the end of the compaction", job.ended)
	release()
	c.wantCompacted(t, n, nil)
}

// Appends may have to wait while the remaining entries are copied, so those must be few.
func TestCompactDoesNotCopyEntriesFromItsWaitForABackup(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, smallStage).leader()
	writeSecrets(t, n)
	release := n.Files().Hold()
	eraseCarl(t, n)
	var sent uint64
	endBackup := sync.OnceFunc(func() {
		must(t, n, parley.Send{To: "ann", Body: "during the backup"})
		sent = n.fsm.Applied()
		eventually(t, "Raft's applied index", func() bool { return n.raft.AppliedIndex() >= sent })
		release()
	})
	index, err := n.commitCompactionEntry(deadline(t, patience))
	if err != nil {
		t.Fatal(err)
	}
	err = n.compactData(deadline(t, patience), index, func(now Compaction) {
		if now.Step == CompactTransfer {
			endBackup()
		}
	})
	if first, _ := n.store.Log().FirstIndex(); err != nil || sent == 0 || first < sent {
		t.Errorf("the log begins at %d, want at least %d: %v", first, sent, err)
	}
}

func TestCompactReportsDataFromBeforeARecovery(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, smallStage)
	writeSecrets(t, c.leader())
	c.stop("n1")
	previous, err := Recover(RecoverConfig{Dir: filepath.Join(c.dir, "n1"), Name: "n1"})
	if err != nil {
		t.Fatal(err)
	}
	n := c.startAlone("n1")
	eraseCarl(t, n)
	if failures := compact(t, n, nil); !strings.HasSuffix(failures["n1"], "delete "+previous) {
		t.Errorf("not compacted: %v", failures)
	}
	if err := os.RemoveAll(previous); err != nil {
		t.Fatal(err)
	}
	c.wantCompacted(t, n, nil)
}

func TestCompactRefusesAFileThatIsASymbolicLink(t *testing.T) {
	t.Parallel()
	for path, refused := range map[string]bool{"raft.db": true, "state/state.db": true, "state": false} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1, smallStage)
			must(t, c.leader(), parley.CreateUser{Name: "ann"})
			c.stop("n1")
			link, target := filepath.Join(c.dir, "n1", "group-0", path), filepath.Join(c.dir, "elsewhere")
			if err := errors.Join(os.Rename(link, target), os.Symlink(target, link)); err != nil {
				t.Fatal(err)
			}
			n := c.startAlone("n1")
			failure := compact(t, n, nil)["n1"]
			if refused && !strings.Contains(failure, path+" is a symbolic link") || !refused && failure != "" {
				t.Errorf("the failure is %q", failure)
			}
			if _, err := os.Readlink(link); err != nil {
				t.Error("the link was replaced:", err)
			}
			must(t, n, parley.Send{To: "ann", Body: "the node goes on"})
		})
	}
}
