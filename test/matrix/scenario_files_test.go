package matrix

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// fileScenarios returns the scenarios for files that are attached to messages.
func fileScenarios() []scenario {
	const passes = "every file that an acknowledged message names can be read from every node, and has its hash"
	return []scenario{{
		name: "files-power-loss",
		fault: "all machines lose power while a file is sent: after the first change to one disk, after the second, " +
			"and so on, until the message is acknowledged",
		expect: passes,
		needs:  []requirement{needRoot, needFUSE},
		run:    filesPowerLoss,
	}, {
		name: "files-replace",
		fault: "while files are sent, each node in turn loses its data and joins again; then the cluster is " +
			"restored from a backup, and two empty nodes join",
		expect: passes,
		run:    filesReplace,
	}}
}

// uploader is a user who sends files to a room.
type uploader struct {
	e      *env
	client *client.Client
	files  check.Files
}

func (e *env) newUploader() *uploader {
	s := harness.NewClient(e.T, e.Servers()...).Session()
	harness.MustDo(e.T, s, parley.CreateUser{Name: "uploader"})
	harness.MustDo(e.T, s, parley.CreateRoom{Name: "#files", By: "uploader"})
	cfg := client.Config{Servers: e.Servers(), Credentials: client.Static(parley.Credentials{User: "uploader"})}
	return &uploader{e: e, client: harness.NewClientWith(e.T, cfg)}
}

// send uploads a file and sends it to #files. It tolerates the errors that a fault can cause.
func (u *uploader) send(size int) {
	ctx, cancel := context.WithTimeout(u.e.Context(), wait.Timeout)
	defer cancel()
	err := u.files.Send(ctx, u.client.Session(), parley.Send{From: "uploader", To: "#files"}, size, func(b []byte) (parley.File, error) {
		return u.client.Upload(ctx, "graph.png", b)
	})
	if code := parley.CodeOf(err); err != nil && code != parley.CodeUploadAgain && !code.Retryable() {
		u.e.Error(err)
	}
}

// check reads all files from all nodes.
func (u *uploader) check() {
	for _, n := range u.e.Nodes() {
		site := harness.NewFileClient(u.e.T, client.Config{}, n, "uploader:")
		if err := u.files.Check(func(id parley.MessageID) ([]byte, error) {
			_, content := site.Want(200, "", "/files/%23files/"+id.String(), "")
			return []byte(content), nil
		}); err != nil || u.files.Len() == 0 {
			u.e.Fatalf("%s, %d files: %v", n.Name, u.files.Len(), err)
		}
	}
	u.e.remarks = append(u.e.remarks, fmt.Sprintf("%d files read from each node", u.files.Len()))
}

func filesPowerLoss(e *env) {
	e.start(setup{faultyDisks: true, noLoad: true})
	u := e.newUploader()
	for step, late := 1, 0; late < 3; step++ {
		n := e.Nodes()[e.rng.IntN(3)]
		sent, moment := make(chan struct{}), make(chan struct{})
		frozen := e.disks[n].FreezeAt(step)
		go func() { u.send(100_000); close(sent) }()
		select {
		case <-frozen:
		case <-sent:
			late++
		}
		close(moment)
		e.fault("power loss", "all, at change %d of %s", step, n.Name)
		e.losePowerAt(moment, n, e.Nodes()...)
		for _, n := range e.Nodes() {
			e.startNode(n)
		}
		e.awaitReady()
		<-sent
	}
	u.check()
}

func filesReplace(e *env) {
	e.start(setup{noLoad: true})
	u := e.newUploader()
	ctx, stop := context.WithCancel(e.Context())
	var sending sync.WaitGroup
	defer sending.Wait()
	defer stop()
	u.send(25_000_000)
	sending.Go(func() {
		for pause.For(ctx, 200*time.Millisecond) {
			u.send(rand.IntN(1_500_000))
		}
	})
	for _, n := range e.Nodes() {
		e.fault("replace", "%s", n.Name)
		u.rejoin(n)
	}
	stop()
	sending.Wait()
	u.check()

	n := e.follower()
	backup, dir := filepath.Join(e.dir, "backup"), filepath.Join(e.dir, "files")
	harness.MustAdmin(e.T, n, "admin", "backup", backup, "--files", dir)
	e.fault("restore", "on %s", n.Name)
	e.Kill()
	if err := os.RemoveAll(n.Data); err != nil {
		e.Fatal(err)
	}
	if status, _, errs := harness.RunParley(e.T, "restore", backup, "--files", dir, "--data", n.Data, "--name", n.Name); status != 0 {
		e.Fatal(errs)
	}
	e.startNode(n)
	for _, other := range append(harness.OtherNodes(e.Cluster, n), n) {
		u.rejoin(other)
	}
	u.check()
}

// rejoin wipes a node and joins it again, as docs/operations.md describes. It waits until the node
// votes and no node lacks a file.
func (u *uploader) rejoin(n *local.Node) {
	n.Kill()
	if err := n.Wipe(); err != nil {
		u.e.Fatal(err)
	}
	u.e.startNode(n, "--join")
	harness.Eventually(u.e.T, func() error {
		r, err := u.client.Get(u.e.Context(), parley.Status{})
		votes := func(m parley.Node) bool {
			return m.ID == n.Name && (m.Role == parley.RoleFollower || m.Role == parley.RoleLeader)
		}
		if err != nil || strings.Contains(r.Detail, " lacks ") || !slices.ContainsFunc(r.Nodes, votes) {
			return errors.Join(err, fmt.Errorf("%+v: %s", r.Nodes, r.Detail))
		}
		return nil
	})
}
