package matrix

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/faultfs"
)

// diskScenarios returns the scenarios with disks that fail, hang, are slow or are full.
func diskScenarios() []scenario {
	fuse := []requirement{needRoot, needFUSE}
	mount := []requirement{needRoot, needBinary("mount")}
	const failStop = "the node exits and names the error, and another node leads and commits within 10 s; " +
		"it starts again once the disk works"
	return []scenario{
		{
			name:   "disk-sync-fails",
			fault:  "the leader's disk answers every sync with EIO",
			expect: failStop,
			needs:  fuse,
			run:    func(e *env) { failLeaderDisk(e, "sync fails", faultfs.Trouble{On: faultfs.Syncs, Err: syscall.EIO}) },
		},
		{
			name:   "disk-write-fails",
			fault:  "the leader's disk answers every write with EIO",
			expect: failStop,
			needs:  fuse,
			run: func(e *env) {
				failLeaderDisk(e, "write fails", faultfs.Trouble{On: faultfs.Writes, Err: syscall.EIO})
			},
		},
		{
			name:   "disk-no-space",
			fault:  "the leader's disk answers every write with ENOSPC",
			expect: failStop,
			needs:  fuse,
			run: func(e *env) {
				failLeaderDisk(e, "no space", faultfs.Trouble{On: faultfs.Writes, Err: syscall.ENOSPC})
			},
		},
		{
			name:   "disk-hangs",
			fault:  "the leader's disk stops responding",
			expect: "another node leads and commits within 10 s; the old leader exits once its disk returns an error",
			needs:  fuse,
			run:    diskHangs,
		},
		{
			name:   "disk-slow",
			fault:  "a follower's disk takes 100 ms for every sync, for 15 s",
			expect: "commits go on, it has caught up within 60 s",
			needs:  fuse,
			run:    diskSlow,
		},
		{
			name:   "disk-slow-leader",
			fault:  "the leader's disk takes 125 ms for every sync, for 30 s, and 32 clients send",
			expect: "leadership moves to another node, once; after 10 s, the p99 of sending is below 500 ms",
			needs:  fuse,
			run:    diskSlowLeader,
		},
		{
			name:   "disk-full-log",
			fault:  "the file system of one node's log is full",
			expect: "the node exits and says why, and commits go on; it starts again once there is space",
			needs:  mount,
			run:    func(e *env) { diskFull(e, "group-0") },
		},
		{
			name:   "disk-full-state",
			fault:  "the file system of one node's state is full when it writes a checkpoint",
			expect: "the same",
			needs:  mount,
			run:    func(e *env) { diskFull(e, filepath.Join("group-0", "state")) },
		},
		{
			name:  "disk-full-start",
			fault: "the disk of one node gets full, and the node starts again without more space",
			expect: "the node exits and says why; after the restart, it catches up, serves reads and warns that its disk " +
				"is nearly full",
			needs: mount,
			run:   diskFullStart,
		},
		{
			name:   "disk-full-snapshot",
			fault:  "a node that has lost its data joins again, and the file system of its state is too small for the snapshot",
			expect: "it refuses the snapshot and says why, and commits go on; it becomes a voter soon after there is space",
			needs:  mount,
			run:    diskFullSnapshot,
		},
	}
}

// failLeaderDisk makes the leader's disk fail, twice. The node must exit and name the error.
func failLeaderDisk(e *env, kind string, t faultfs.Trouble) {
	e.start(setup{faultyDisks: true, linearizability: true, args: frequentCheckpointFlags(e)})
	for range 2 {
		n := e.leader()
		e.fault(kind, "%s", n.Name)
		e.allowExit(n, true)
		e.disks[n].Set(t)
		e.awaitNewLeader(n, commitsWithin)
		if said := e.awaitExit(n, commitsWithin); !strings.Contains(said, t.Err.Error()) {
			e.Errorf("%s does not say %q: %s", n.Name, t.Err, said)
		}
		e.disks[n].Set(faultfs.Trouble{})
		e.allowExit(n, false)
		e.startNode(n)
		e.awaitReady()
		e.healed()
	}
}

func diskHangs(e *env) {
	e.start(setup{faultyDisks: true, linearizability: true, args: frequentCheckpointFlags(e)})
	n := e.leader()
	e.fault("disk hangs", "%s", n.Name)
	e.allowExit(n, true)
	e.disks[n].Freeze()
	e.awaitNewLeader(n, commitsWithin)
	// Give the node time to detect the hang. It cannot exit while one of its threads is stuck.
	time.Sleep(time.Until(e.lastFault.Add(2*commitsWithin - 5*time.Second)))
	e.disks[n].Fail()
	e.awaitExit(n, commitsWithin)
	e.remount(n, e.disks[n].Disk())
	e.allowExit(n, false)
	e.startNode(n)
	e.awaitReady()
	e.healed()
}

func diskSlow(e *env) {
	e.start(setup{faultyDisks: true, linearizability: true, args: frequentCheckpointFlags(e)})
	n := e.follower()
	e.fault("disk slow", "%s", n.Name)
	e.disks[n].Set(faultfs.Trouble{On: faultfs.Syncs, Delay: 100 * time.Millisecond})
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		if !e.load.AcksWithin(5 * time.Second) {
			e.Fatal("commits have stopped")
		}
	}
	e.disks[n].Set(faultfs.Trouble{})
	e.healed()
	e.awaitCaughtUp(time.Minute)
}

// diskSlowLeader checks that a leader with a slow disk hands over to another node, exactly once.
func diskSlowLeader(e *env) {
	const soon, most = 10 * time.Second, 500 * time.Millisecond
	e.start(setup{faultyDisks: true, senders: 32, args: frequentCheckpointFlags(e)})
	n, term := e.leader(), e.monitor.highestTerm()
	e.fault("leader's disk slow", "%s", n.Name)
	e.disks[n].Set(faultfs.Trouble{On: faultfs.Syncs, Delay: 125 * time.Millisecond})
	time.Sleep(soon)
	e.load.Latency.Reset()
	time.Sleep(2 * soon)
	p99 := e.load.Latency.Percentile(99)
	e.remarks = append(e.remarks, fmt.Sprintf("p99 of sending %v", p99.Round(time.Millisecond)))
	if p99 > most {
		e.Errorf("p99 of sending is %v, want at most %v", p99, most)
	}
	if now := e.leader(); now == n || e.monitor.highestTerm() > term+1 {
		e.Errorf("%s leads in term %d; the leader in term %d was %s, with the slow disk", now.Name, e.monitor.highestTerm(), term, n.Name)
	}
	e.disks[n].Set(faultfs.Trouble{})
	e.healed()
}

// tmpfs creates dir and mounts a tmpfs of this size on it until the run ends.
func (e *env) tmpfs(dir, size string) {
	e.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		e.Fatal(err)
	}
	e.mount("-t", "tmpfs", "-o", "size="+size+",mode=700", "tmpfs", dir)
	e.Cleanup(func() { // stop the nodes first, or the file system is busy
		e.close()
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			e.Errorf("umount: %v %s", err, out)
		}
	})
}

func (e *env) mount(args ...string) {
	e.Helper()
	if out, err := exec.Command("mount", args...).CombinedOutput(); err != nil {
		e.Fatalf("mount %v: %v %s", args, err, out)
	}
}

// fill fills the file system of dir with a large file. empty removes that file.
func (e *env) fill(dir string) (empty func()) {
	e.Helper()
	path := filepath.Join(dir, "filler")
	f, err := os.Create(path)
	if err != nil {
		e.Fatal(err)
	}
	block := make([]byte, 4096)
	for err == nil {
		_, err = f.Write(block)
	}
	f.Close()
	return func() {
		if err := os.Remove(path); err != nil {
			e.Fatal(err)
		}
	}
}

// sendUnreadMail grows the state and the log by this many messages of 16 KiB that nobody reads.
func (e *env) sendUnreadMail(mail int) {
	e.Helper()
	s := harness.NewClient(e.T, e.Servers()...).Session()
	if r, err := s.Do(e.Context(), parley.CreateUser{Name: "sleeper"}); err != nil || r.Code != parley.CodeOK && r.Code != parley.CodeNameTaken {
		e.Fatal(r.Err(), err)
	}
	for i := range mail {
		harness.MustDo(e.T, s, parley.Send{To: "sleeper", Body: fmt.Sprintf("%d %s", i, strings.Repeat("x", 16<<10))})
	}
}

// awaitFull waits until a node has exited, and expects it to name ENOSPC.
func (e *env) awaitFull(n *local.Node) {
	e.Helper()
	if said := e.awaitExit(n, wait.Timeout); !strings.Contains(said, syscall.ENOSPC.Error()) {
		e.Errorf("%s does not say that its disk is full: %s", n.Name, said)
	}
}

func diskFull(e *env, where string) {
	at := e.rng.IntN(3)
	var dir string
	e.start(setup{args: []string{"--checkpoint-bytes", fmt.Sprint(256 << 10), "--checkpoint-every", "500ms"}, prepare: func(c *local.Cluster) {
		dir = filepath.Join(c.Nodes()[at].Data, where)
		e.tmpfs(dir, "256m")
	}})
	n := e.Nodes()[at]
	e.fault("disk full", "%s", n.Name)
	e.allowExit(n, true)
	empty := e.fill(dir)
	e.sendUnreadMail(200)
	e.awaitFull(n)
	if !e.load.AcksWithin(commitsWithin) {
		e.Error("commits have stopped")
	}
	empty()
	e.allowExit(n, false)
	e.startNode(n)
	e.awaitReady()
	e.healed()
}

func diskFullStart(e *env) {
	at := e.rng.IntN(3)
	e.start(setup{prepare: func(c *local.Cluster) { e.tmpfs(c.Nodes()[at].Data, "1g") }})
	n := e.Nodes()[at]
	e.fault("disk full", "%s", n.Name)
	e.allowExit(n, true)
	empty := e.fill(n.Data)
	e.sendUnreadMail(1000) // more than the staging file has space for
	e.awaitFull(n)
	e.allowExit(n, false)
	e.startNode(n)
	e.awaitReady()
	if _, out, errs := harness.RunParley(e.T, "status", "--servers", n.Client); !strings.Contains(errs, n.Name+": the disk is nearly full") {
		e.Errorf("parley status: %s%s", out, errs)
	}
	empty()
	e.healed()
}

func diskFullSnapshot(e *env) {
	e.start(setup{args: append(fastTruncationFlags(), "--checkpoint-bytes", fmt.Sprint(256<<10), "--checkpoint-every", "500ms")})
	e.sendUnreadMail(200)
	for _, n := range e.Nodes() {
		harness.EventuallyWithin(e.T, 4*time.Minute, func() error { return checkLogTruncated(n) })
	}
	n := e.follower()
	e.fault("disk full", "%s", n.Name)
	n.Kill()
	if err := n.Wipe(); err != nil {
		e.Fatal(err)
	}
	dir := filepath.Join(n.Data, "group-0", "state")
	e.tmpfs(dir, "1m")
	e.startNode(n, "--join")
	harness.Eventually(e.T, func() error {
		if said, err := n.Tail(1 << 20); err != nil || !strings.Contains(said, syscall.ENOSPC.Error()) {
			return fmt.Errorf("%s does not say that its disk is full: %v", n.Name, err)
		}
		return nil
	})
	if !e.load.AcksWithin(commitsWithin) {
		e.Error("commits have stopped")
	}
	e.mount("-o", "remount,size=256m", dir)
	e.awaitReady()
	harness.WaitVoters(e.T, e.Servers(), 3)
	e.healed()
}

// fastTruncationFlags returns flags that produce many small entries and frequent snapshots, so that
// the Raft log is soon truncated.
func fastTruncationFlags() []string {
	return []string{"--snapshot-interval", "1s", "--batch-commands", "4", "--entries-in-flight", "32"}
}

// checkLogTruncated returns an error until a node has truncated its Raft log. From then on, a new
// node needs a snapshot.
func checkLogTruncated(n *local.Node) error {
	said, err := n.Tail(16 << 20)
	if err == nil && !strings.Contains(said, "compacting logs") {
		err = fmt.Errorf("%s has not truncated its log", n.Name)
	}
	return err
}
