package matrix

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/sim"
)

// damageScenarios returns the scenarios with corrupted files.
func damageScenarios() []scenario {
	const kinds = "a flipped bit, a sector or page of zeros or noise, half of one overwritten by another, " +
		"or a truncated file, in the log, the vote, the state or the identity"
	return []scenario{
		{
			name:   "damage-files",
			fault:  "250 copies of a dead node's data are damaged in one place each: " + kinds,
			expect: "the node refuses to start on a copy, or serves exactly what it serves from the undamaged data",
			run:    damageFiles,
		},
		{
			name:  "damage-node",
			fault: "the data of a killed node is damaged in the same ways, ten times",
			expect: "the node refuses to start, says what to do, and joins again as a new member; or it starts and is " +
				"unaffected",
			run: damageNode,
		},
		{
			name:   "damage-majority",
			fault:  "the logs of two of three dead nodes are cut in half",
			expect: "both refuse to start, and the third acknowledges nothing; nothing is lost once the files are repaired",
			run:    damageMajority,
		},
	}
}

// damage corrupts a random file of a data directory, and returns a description of the damage.
func damage(dir string, rng *rand.Rand) (what string, err error) {
	var files []string
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() && d.Name() != "lock" {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		return "", err
	}
	path := files[rng.IntN(len(files))]
	b, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	lastWrite := 0
	if filepath.Ext(path) == ".stage" {
		lastWrite = 20 << 10 // at most: one message of sendUnreadMail, and a few of the load
	}
	what, b = corruptBytes(b, lastWrite, rng)
	rel, err := filepath.Rel(dir, path)
	return rel + ": " + what, errors.Join(err, os.WriteFile(path, b, 0o600))
}

// corruptBytes damages b at a random offset, and returns a description and the damaged bytes.
// It puts no zeros into the final lastWrite bytes of the data. There they look like a write that a power loss
// has cut off, which no node can tell from damage (see "Promises" in docs/reliability.md).
func corruptBytes(b []byte, lastWrite int, rng *rand.Rand) (string, []byte) {
	if len(b) == 0 {
		return "nothing, it is empty", b
	}
	used := len(b) // skip trailing zeros, so that the damage hits data
	for used > 1 && b[used-1] == 0 {
		used--
	}
	at := rng.IntN(used)
	size := []int{512, 4096}[rng.IntN(2)]
	from := at / size * size
	part := b[from:min(from+size, len(b))]
	switch rng.IntN(5) {
	case 0:
		if lastWrite == 0 || from+size <= used-lastWrite {
			clear(part)
			return fmt.Sprintf("%d bytes at %d are 0", len(part), from), b
		}
		fallthrough
	case 1:
		for i := range part {
			part[i] = byte(rng.Uint32())
		}
		return fmt.Sprintf("%d bytes at %d are noise", len(part), from), b
	case 2:
		other := rng.IntN(used) / size * size
		n := copy(part[len(part)/2:], b[other:min(other+size/2, len(b))])
		return fmt.Sprintf("%d bytes at %d are those from %d", n, from+len(part)/2, other), b
	case 3:
		return fmt.Sprintf("cut off at %d of %d", at, len(b)), b[:at]
	}
	bit := rng.IntN(8)
	b[at] ^= 1 << bit
	return fmt.Sprintf("bit %d of byte %d is flipped", bit, at), b
}

// ramDir returns a temporary directory, in RAM if /dev/shm is available.
func (e *env) ramDir() string {
	e.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "parley-matrix-")
	if err != nil {
		dir, err = os.MkdirTemp("", "parley-matrix-")
	}
	if err != nil {
		e.Fatal(err)
	}
	e.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// runSingleNode runs a one-node cluster on dir in this process, calls ask once it serves queries,
// and shuts it down. refused is the error if the node refused to start.
func runSingleNode(dir string, rng *rand.Rand, ask func(context.Context, *node.Node) error) (refused, err error) {
	port := sim.NewNet(rng).Listen("n1", func(string, uint64) {})
	defer port.Kill()
	n, refused := node.Open(context.Background(), node.Config{
		Name: "n1", Dir: dir, Network: port, HeartbeatTimeout: 50 * time.Millisecond,
		ClientAddr: "n1:1", PeerAddr: "n1:2",
	})
	if refused != nil {
		return refused, nil
	}
	port.Serve(n)
	ctx, cancel := context.WithTimeout(context.Background(), wait.Timeout)
	defer cancel()
	_, err = retryQuery(ctx, n, parley.Users{})
	if err == nil {
		err = ask(ctx, n)
	}
	return nil, errors.Join(err, n.Err(), n.Shutdown(ctx))
}

// dumpState returns all users and their mailboxes as text, and the node's term.
func dumpState(ctx context.Context, n *node.Node) (shown string, term uint64, err error) {
	var b strings.Builder
	names, err := retryQuery(ctx, n, parley.Users{})
	if err != nil {
		return "", 0, err
	}
	for _, name := range names.Names {
		for q := (parley.Inbox{User: name}); ; {
			r, err := retryQuery(ctx, n, q)
			if err != nil {
				return "", 0, err
			}
			fmt.Fprintf(&b, "%s %v %d\n", name, r.Incarnation, r.Unread)
			for _, m := range r.Messages {
				fmt.Fprintf(&b, "\t%v %s %s %v\n", m.ID, m.From, m.Body, m.Time.UnixNano())
				q.After = m.ID
			}
			if !r.More {
				break
			}
		}
	}
	term, err = termOf(ctx, n)
	return b.String(), term, err
}

// termOf returns the Raft term of a one-node cluster.
func termOf(ctx context.Context, s parley.Service) (uint64, error) {
	r, err := s.Get(ctx, parley.Status{})
	if err != nil || len(r.Nodes) != 1 {
		return 0, fmt.Errorf("%d members: %w", len(r.Nodes), err)
	}
	return r.Nodes[0].Term, nil
}

// retryQuery repeats a query while it fails with a retryable error, until ctx ends.
func retryQuery(ctx context.Context, s parley.Service, q parley.Query) (parley.Result, error) {
	for {
		r, err := s.Get(ctx, q)
		if err == nil || ctx.Err() != nil || !parley.CodeOf(err).Retryable() {
			return r, errors.Join(err, r.Err())
		}
		time.Sleep(2 * time.Millisecond) // between polls
	}
}

// copyFiles copies all files of a data directory.
func copyFiles(from, to string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		switch {
		case d.IsDir():
			return os.MkdirAll(target, 0o700)
		case d.Type().IsRegular():
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			return os.WriteFile(target, b, 0o600)
		}
		return nil // a socket
	})
}

// killAndCopy kills a node and copies its data directory.
func (e *env) killAndCopy(n *local.Node, to string) {
	e.Helper()
	n.Kill()
	if err := copyFiles(n.Data, to); err != nil {
		e.Fatal(err)
	}
}

func damageFiles(e *env) {
	e.start(setup{nodes: 1, senders: 2, mailboxes: 2, args: frequentCheckpointFlags(e)})
	e.sendUnreadMail(20)
	dir := e.ramDir()
	image := filepath.Join(dir, "image")
	e.killAndCopy(e.Nodes()[0], image) // the load waits until the node starts again below
	copied := func() string {
		to := filepath.Join(dir, "copy")
		if err := errors.Join(os.RemoveAll(to), copyFiles(image, to)); err != nil {
			e.Fatal(err)
		}
		return to
	}
	var want string
	var term uint64
	refused, err := runSingleNode(copied(), e.rng, func(ctx context.Context, n *node.Node) (err error) {
		want, term, err = dumpState(ctx, n)
		return err
	})
	if err := errors.Join(refused, err); err != nil {
		e.Fatalf("the undamaged copy: %v", err)
	}
	noticed := 0
	for range 250 {
		to := copied()
		what, err := damage(to, e.rng)
		if err != nil {
			e.Fatal(err)
		}
		e.fault("damaged copy", "%s", what)
		var shown string
		var now uint64
		refused, err := runSingleNode(to, e.rng, func(ctx context.Context, n *node.Node) (err error) {
			shown, now, err = dumpState(ctx, n)
			return err
		})
		switch {
		case refused != nil:
			noticed++
		case err != nil:
			e.Errorf("%s: it started, and then: %v", what, err)
		case shown != want:
			e.Errorf("%s: it was not noticed, and the node shows %d bytes %.200q… instead of %d bytes", what, len(shown), shown, len(want))
		case now < term:
			e.Errorf("%s: it was not noticed, and the node leads in term %d, the undamaged one in term %d", what, now, term)
		}
	}
	e.startNode(e.Nodes()[0])
	e.awaitReady()
	e.healed()
	e.remarks = append(e.remarks, fmt.Sprintf("%d of 250 damages noticed, the others without effect", noticed))
}

func damageNode(e *env) {
	e.start(setup{args: frequentCheckpointFlags(e), linearizability: true})
	noticed := 0
	for range 10 {
		n := e.follower()
		n.Kill()
		what, err := damage(n.Data, e.rng)
		if err != nil {
			e.Fatal(err)
		}
		e.fault("damaged node", "%s: %s", n.Name, what)
		e.allowExit(n, true)
		e.startNode(n)
		if err := n.WaitReady(e.Context()); err != nil {
			noticed++
			if said := e.awaitExit(n, wait.Timeout); !strings.Contains(said, "--join") && !strings.Contains(said, "belongs to node") {
				e.Errorf("%s: %s exits and does not say what to do: %s", what, n.Name, said)
			}
			if err := n.Wipe(); err != nil {
				e.Fatal(err)
			}
			e.startNode(n, "--join")
			e.awaitReady()
			harness.WaitVoters(e.T, e.Servers(), 3)
		}
		e.allowExit(n, false)
		e.awaitReady()
		e.healed()
		e.load.AwaitAcks(100)
	}
	e.remarks = append(e.remarks, fmt.Sprintf("%d of 10 damages noticed", noticed))
}

func damageMajority(e *env) {
	e.start(setup{args: frequentCheckpointFlags(e)})
	e.fault("damaged majority", "")
	e.Kill()
	hurt := slices.Clone(e.Nodes())
	e.rng.Shuffle(len(hurt), func(i, j int) { hurt[i], hurt[j] = hurt[j], hurt[i] })
	for _, n := range hurt[:2] {
		if err := copyFiles(n.Data, n.Data+"-image"); err != nil {
			e.Fatal(err)
		}
		if err := cutInHalf(filepath.Join(n.Data, "group-0")); err != nil {
			e.Fatal(err)
		}
		e.allowExit(n, true)
	}
	for _, n := range hurt {
		e.startNode(n)
	}
	for _, n := range hurt[:2] {
		if said := e.awaitExit(n, wait.Timeout); !strings.Contains(said, "damaged") {
			e.Errorf("%s does not say that it is damaged: %s", n.Name, said)
		}
	}
	if e.load.AcksWithin(3 * time.Second) {
		e.Error("something was acknowledged without a majority")
	}
	for _, n := range hurt[:2] {
		if err := errors.Join(n.Wipe(), os.Rename(n.Data+"-image", n.Data)); err != nil {
			e.Fatal(err)
		}
		e.allowExit(n, false)
		e.startNode(n)
	}
	e.awaitReady()
	e.healed()
}

// cutInHalf truncates each file of the Raft log in dir to half of its length without trailing zeros.
func cutInHalf(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "raft*"))
	if err != nil {
		return err
	}
	for _, path := range files {
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, b[:len(strings.TrimRight(string(b), "\x00"))/2], 0o600); err != nil {
			return err
		}
	}
	return nil
}
