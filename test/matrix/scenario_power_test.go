package matrix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/faultfs"
)

// powerScenarios returns the scenarios with power loss, in which a disk loses unsynced writes.
func powerScenarios() []scenario {
	return []scenario{
		{
			name: "power-loss-node",
			fault: "one machine loses power during a write, sync or rename, five times, and half of the time it is the " +
				"leader's; random unsynced sectors are lost",
			expect: "another node leads and commits within 10 s; the node starts from what is left",
			needs:  []requirement{needRoot, needFUSE},
			sample: true,
			run:    powerLossNode,
		},
		{
			name:   "power-loss-all",
			fault:  "all machines lose power at the same moment, five times",
			expect: "all start from what is left",
			needs:  []requirement{needRoot, needFUSE},
			run:    powerLossAll,
		},
		{
			name: "power-loss-join",
			fault: "a machine loses power at a random moment while its wiped node joins again and receives a snapshot, " +
				"eight times",
			expect: "the node continues from what is left, and becomes a voter",
			needs:  []requirement{needRoot, needFUSE},
			run:    powerLossJoin,
		},
		{
			name: "power-loss-instants",
			fault: "all changes of a single node to its disk are recorded from its first start, while it stores mail " +
				"and is killed and restarted; power is lost at 150 random points between writes, syncs and renames",
			expect: "a node starts on what is left, has everything that was acknowledged by then, in order, and never " +
				"leads again in a term in which it has led",
			needs: []requirement{needRoot, needFUSE},
			run:   powerLossInstants,
		},
		{
			name: "power-loss-restart",
			fault: "a single node dies between a write and its sync, three times; power is lost after each change " +
				"that its restart makes",
			expect: "the same",
			needs:  []requirement{needRoot, needFUSE},
			run:    powerLossRestart,
		},
	}
}

// disk is a mounted FUSE file system with fault injection that holds a node's data.
type disk struct {
	*faultfs.Mount
	dir string
}

// openDisks puts each node's data directory on a disk with fault injection. Call it before the
// nodes start.
func (e *env) openDisks(record bool) {
	e.Helper()
	e.disks = make(map[*local.Node]*disk)
	for _, n := range e.Nodes() {
		dir := n.Data + "-disk"
		if err := os.Mkdir(dir, 0o700); err != nil {
			e.Fatal(err)
		}
		empty := faultfs.New()
		if record {
			empty.Record()
		}
		m, err := faultfs.Open(empty, dir)
		if err != nil {
			e.Fatal(err)
		}
		e.disks[n] = &disk{m, dir}
		n.Data = filepath.Join(dir, "data")
	}
}

// closeDisks kills the nodes and unmounts their disks. If the run has failed, it saves their contents.
func (e *env) closeDisks() {
	for n, d := range e.disks {
		n.SendKill()
		d.Fail()
		n.Kill()
		if err := d.Close(); err != nil {
			e.Error(err)
			continue
		}
		if e.Failed() {
			if err := d.Disk().CopyTo(d.dir); err != nil {
				e.Error(err)
			}
		}
	}
	e.disks = nil
}

// losePower simulates a power loss of nodes after a random number of further changes to trigger's
// disk.
func (e *env) losePower(trigger *local.Node, nodes ...*local.Node) {
	e.Helper()
	e.losePowerAt(e.disks[trigger].FreezeAt(1+e.rng.IntN(300)), trigger, nodes...)
}

// losePowerAt waits for moment, kills the nodes, and remounts their disks without a random part of
// the unsynced writes. It does not restart the nodes.
func (e *env) losePowerAt(moment <-chan struct{}, trigger *local.Node, nodes ...*local.Node) {
	e.Helper()
	select {
	case <-moment:
	case <-time.After(wait.Timeout):
		e.Fatalf("%s writes nothing", trigger.Name)
	}
	for _, n := range nodes {
		e.disks[n].Freeze()
	}
	for _, n := range nodes {
		n.SendKill()
	}
	for _, n := range nodes {
		e.disks[n].Fail() // unblocks the process, so that it can exit
		n.Kill()
	}
	for _, n := range nodes {
		e.remount(n, e.disks[n].Disk().PowerLoss(rand.New(rand.NewPCG(e.rng.Uint64(), 0))))
	}
}

// remount replaces the disk of a stopped node.
func (e *env) remount(n *local.Node, with *faultfs.Disk) {
	e.Helper()
	d := e.disks[n]
	if err := d.Close(); err != nil {
		e.Fatal(err)
	}
	m, err := faultfs.Open(with, d.dir)
	if err != nil {
		e.Fatal(err)
	}
	d.Mount = m
}

// frequentCheckpointFlags returns node flags for small checkpoints, at a random short interval.
func frequentCheckpointFlags(e *env) []string {
	every := e.randomDuration(20*time.Millisecond, time.Second)
	return []string{"--checkpoint-bytes", fmt.Sprint(64 << 10), "--checkpoint-every", every.String()}
}

func powerLossNode(e *env) {
	e.start(setup{faultyDisks: true, linearizability: true, args: frequentCheckpointFlags(e)})
	for range repetitions(5) {
		n := e.leader()
		if e.rng.IntN(2) == 0 {
			n = e.follower()
		}
		e.fault("power loss", "%s", n.Name)
		e.losePower(n, n)
		e.awaitNewLeader(n, commitsWithin)
		e.startNode(n)
		e.awaitReady()
		e.healed()
		e.load.AwaitAcks(200)
	}
}

func powerLossAll(e *env) {
	e.start(setup{faultyDisks: true, args: frequentCheckpointFlags(e)})
	for range 5 {
		e.load.AwaitAcks(100 + e.rng.Int64N(3000))
		e.fault("power loss of all", "")
		e.losePower(e.Nodes()[e.rng.IntN(3)], e.Nodes()...)
		if err := e.Start(); err != nil {
			e.Fatal(err)
		}
		e.awaitReady()
		e.healed()
	}
}

func powerLossJoin(e *env) {
	e.start(setup{faultyDisks: true, args: append(frequentCheckpointFlags(e), fastTruncationFlags()...)})
	e.sendUnreadMail(50)
	for _, n := range e.Nodes() {
		harness.EventuallyWithin(e.T, 4*time.Minute, func() error { return checkLogTruncated(n) })
	}
	n := e.follower()
	for range 8 {
		n.Kill()
		e.remount(n, faultfs.New())
		at := 1 + e.rng.IntN(200)
		e.fault("power loss while joining", "%s, after %d changes", n.Name, at)
		moment := e.disks[n].FreezeAt(at)
		e.startNode(n, "--join")
		e.losePowerAt(moment, n, n)
		e.startNode(n, "--join")
		e.awaitReady()
		harness.WaitVoters(e.T, e.Servers(), 3)
		e.healed()
	}
}

// powerLossInstants records all changes to a node's disk. It then replays them up to 150 random
// points, simulates a power loss at each, and starts a node on what is left.
func powerLossInstants(e *env) {
	r := startRecording(e)
	for range 4 {
		r.sendMail()
		r.node.Kill()
		e.startNode(r.node)
		e.awaitReady()
	}
	var instants []int
	for range 150 {
		instants = append(instants, 1+e.rng.IntN(r.changes()))
	}
	r.losePowerAfter(instants)
}

// powerLossRestart checks that a new process builds nothing on what the old one has written, but not synced.
func powerLossRestart(e *env) {
	r := startRecording(e)
	var instants []int
	for range 3 {
		r.sendMail()
		e.allowExit(r.node, true)
		// This disk keeps the write pending, so the error has the effect of a kill at just that moment.
		r.disk.Set(faultfs.Trouble{On: faultfs.Syncs, Err: syscall.EIO})
		answered := make(chan error, 1)
		r.session.Start(e.Context(), r.nextMessage(), func(result parley.Result, err error) {
			answered <- cmp.Or(err, result.Err())
		})
		e.awaitExit(r.node, wait.Timeout)
		r.disk.Set(faultfs.Trouble{})

		died := r.changes()
		e.startNode(r.node)
		e.allowExit(r.node, false)
		if err := <-answered; err != nil {
			e.Fatal(err)
		}
		for at := died; at <= r.changes(); at++ {
			instants = append(instants, at)
		}
	}
	r.losePowerAfter(instants)
}

// recording is a single node whose disk records all changes, and what the node had promised at each of them.
type recording struct {
	e        *env
	node     *local.Node
	disk     *disk
	client   parley.Service
	session  *parley.Session
	sent     int // number of messages so far
	promises []promise
}

// promise is what a node must still know after a power loss.
type promise struct {
	at   int    // number of changes to the disk so far
	mail int    // number of messages acknowledged by then
	term uint64 // the node's term, or 0 if it was not read
}

func startRecording(e *env) *recording {
	e.start(setup{nodes: 1, noLoad: true, faultyDisks: true, recordDisks: true, args: frequentCheckpointFlags(e)})
	n := e.Nodes()[0]
	c := harness.NewClient(e.T, n.Client)
	r := &recording{e: e, node: n, disk: e.disks[n], client: c, session: c.Session()}
	harness.MustDo(e.T, r.session, parley.CreateUser{Name: "sleeper"})
	return r
}

// changes returns how many changes the disk has recorded.
func (r *recording) changes() int { return r.disk.Disk().Changes() }

func (r *recording) nextMessage() parley.Send {
	r.sent++
	return parley.Send{To: "sleeper", Body: messageBody(r.sent)}
}

// sendMail sends some dozen messages, one after the other, and reads the node's term.
func (r *recording) sendMail() {
	for range 20 + r.e.rng.IntN(60) {
		harness.MustDo(r.e.T, r.session, r.nextMessage())
		r.promises = append(r.promises, promise{r.changes(), r.sent, 0})
	}
	term, err := termOf(r.e.Context(), r.client)
	if err != nil {
		r.e.Fatal(err)
	}
	r.promises = append(r.promises, promise{r.changes(), r.sent, term})
}

// losePowerAfter ends the recording. For each number of changes in instants, it starts a node on what a
// power loss would have left then, and checks the promises.
func (r *recording) losePowerAfter(instants []int) {
	e := r.e
	r.node.Kill()
	all := r.changes()
	slices.Sort(instants)
	dir, replay := e.ramDir(), r.disk.Disk().Replay()
	for _, at := range instants {
		e.fault("power loss at an instant", "%d of %d changes", at, all)
		var want promise
		for _, v := range r.promises {
			if v.at <= at {
				want.mail, want.term = v.mail, max(want.term, v.term)
			}
		}
		to := filepath.Join(dir, fmt.Sprint(at, "-", e.faults["power loss at an instant"]))
		if err := replay.To(at).PowerLoss(e.rng).CopyTo(to); err != nil {
			e.Fatal(err)
		}
		refused, err := runSingleNode(filepath.Join(to, "data"), e.rng, func(ctx context.Context, n *node.Node) error {
			if want.mail == 0 { // the node may not even have been bootstrapped yet
				return nil
			}
			for i, b := range harness.ReadInbox(e.T, n, "sleeper") {
				if b != messageBody(i+1) {
					return fmt.Errorf("message %d is %q", i+1, b)
				}
				want.mail--
			}
			if want.mail > 0 {
				return fmt.Errorf("the last %d acknowledged messages are missing", want.mail)
			}
			term, err := termOf(ctx, n)
			if err == nil && term <= want.term {
				err = fmt.Errorf("it leads in term %d, and has led in term %d before", term, want.term)
			}
			return err
		})
		if err := errors.Join(refused, err); err != nil {
			e.Errorf("power loss after change %d of %d: %v", at, all, err)
			if err := os.CopyFS(filepath.Join(e.dir, fmt.Sprint("instant-", at)), os.DirFS(to)); err != nil {
				e.Log(err)
			}
		}
		os.RemoveAll(to)
	}
	e.delivery.Sent, e.delivery.Acknowledged, e.delivery.Delivered = r.sent, r.sent, r.sent
	e.remarks = append(e.remarks, fmt.Sprintf("%d changes recorded", all))
}

// messageBody returns the text of message n. The length varies with n.
func messageBody(n int) string {
	return fmt.Sprintf("message %d %s", n, strings.Repeat("x", n*37%2000))
}
