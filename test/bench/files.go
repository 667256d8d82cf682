package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// put stores a file, and returns when that is acknowledged.
type put func(content []byte) error

// compareFiles compares Parley's uploads with local copies of a large file, and with NATS' object
// store for small ones.
func compareFiles(ctx context.Context, s settings, dir string, stdout io.Writer) error {
	ours, err := parleySystems([]string{s.parley})[0].start(ctx, filepath.Join(dir, "ours"))
	if err != nil {
		return err
	}
	defer ours.close()
	send, say, err := parleyFiles(ctx, ours)
	if err != nil {
		return err
	}
	if err := largeFiles(dir, 15*s.rounds, send, say, stdout); err != nil { // a p99 needs about 1,000 messages
		return err
	}
	others, _ := choose(otherSystems(), "nats-always", func(s system) string { return s.id })
	theirs, err := others[0].start(ctx, filepath.Join(dir, "theirs"))
	if err != nil {
		return err
	}
	defer theirs.close()
	store, err := natsFiles(ctx, theirs)
	var rates [2][]float64
	for i := 0; i < 2*s.rounds && err == nil; i++ {
		var rate float64
		rate, err = measureImageRate([]put{send, store}[i%2], s.duration)
		rates[i%2] = append(rates[i%2], rate)
	}
	fmt.Fprintf(stdout, "images of 200 KB a second, 16 at a time: Parley %.0f, NATS' object store with synced writes %.0f\n",
		rates[0], rates[1])
	return err
}

// parleyFiles creates a user and a room. It returns functions that send a message to that room, with
// a file and without one.
func parleyFiles(ctx context.Context, c *cluster) (send put, say func() error, err error) {
	node, who := c.Nodes()[0], parley.Credentials{User: "ann", Password: "correct horse"}
	for _, args := range [][]string{{"create", "ann"}, {"admin", "policy", "files-per-user", "10GB"}} {
		cmd := exec.Command(c.binary, args...)
		cmd.Env = []string{
			"PARLEY_SERVERS=" + node.Client,
			"PARLEY_PASSWORD=" + string(who.Password),
			"PARLEY_ADMIN_SOCKET=" + node.Data + "/admin.sock",
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			return nil, nil, fmt.Errorf("%w: %s", err, out)
		}
	}
	ann, err := client.New(client.Config{Servers: c.Servers(), Credentials: client.Static(who)})
	if err != nil {
		return nil, nil, err
	}
	do := func(s *parley.Session, c parley.Command) error {
		r, err := s.Do(ctx, c)
		return errors.Join(err, r.Err())
	}
	files, texts := ann.Session(), ann.Session()
	send = func(content []byte) error {
		f, err := ann.Upload(ctx, "graph.png", content)
		if err != nil {
			return err
		}
		return do(files, parley.Send{To: "#ops", Attributes: parley.MakeAttributes(map[string]string{parley.AttrFile: f.ID.String()})})
	}
	say = func() error { return do(texts, parley.Send{To: "#ops", Body: "disk full"}) }
	return send, say, do(files, parley.CreateRoom{Name: "#ops"})
}

// natsFiles creates an object store with three replicas. It returns a function that writes to it
// through a connection to the store's leader.
func natsFiles(ctx context.Context, c *cluster) (put, error) {
	node, err := c.leader(ctx)
	for err == nil {
		nc, err := natsConnect([]*local.Node{node})
		if err != nil {
			return nil, err
		}
		js, _ := jetstream.New(nc) // fails only for options
		store, err := js.CreateOrUpdateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files", Replicas: 3})
		if err != nil {
			return nil, err
		}
		stream, err := js.Stream(ctx, "OBJ_files")
		if err != nil {
			return nil, err
		}
		if leader := c.Node(stream.CachedInfo().Cluster.Leader); leader != nil && leader != node {
			node = leader
			nc.Close()
			continue
		}
		return func(content []byte) error {
			_, err := store.PutBytes(ctx, rand.Text(), content)
			return err
		}, nil
	}
	return nil, err
}

func random(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}

// times collects durations, in milliseconds.
type times []float64

func (t *times) measure(work func() error) error {
	began := time.Now()
	err := work()
	*t = append(*t, milliseconds(time.Since(began)))
	return err
}

func (t times) percentile(p int) float64 { return slices.Sorted(slices.Values(t))[len(t)*p/100] }

// during runs work, and meanwhile calls say every 5 ms and records how long it takes.
func (t *times) during(say, work func() error) (err error) {
	done := make(chan error)
	go func() { done <- work() }()
	for tick := time.Tick(5 * time.Millisecond); ; {
		select {
		case failed := <-done:
			return errors.Join(err, failed)
		case <-tick:
			err = errors.Join(err, t.measure(say))
		}
	}
}

// largeFiles compares an upload of 25 MB with three synced copies on the same disk. It also measures
// how much the upload slows down text messages.
func largeFiles(dir string, rounds int, send put, say func() error, stdout io.Writer) error {
	content := random(25_000_000)
	if err := os.WriteFile(filepath.Join(dir, "file"), content, 0o600); err != nil {
		return err
	}
	rest := func() error { time.Sleep(300 * time.Millisecond); return nil } // lets the third replica finish
	var ours, copies, calm, busy times
	for round := range rounds {
		cp := exec.Command("sh", "-ec", `for to in a$0 b$0 c$0; do cp --reflink=never file $to; sync $to; done`, fmt.Sprint(round))
		cp.Dir = dir
		if err := errors.Join(
			exec.Command("sync").Run(), calm.during(say, rest),
			busy.during(say, func() error { return ours.measure(func() error { return send(content) }) }), rest(),
			new(times).during(say, func() error { return copies.measure(cp.Run) }),
		); err != nil {
			return err
		}
	}
	a, b := ours.percentile(50), copies.percentile(50)
	fmt.Fprintf(stdout, "a file of 25 MB, median of %d: acknowledged in %.0f ms; cp and sync of three copies %.0f ms: %.2f ×\n", rounds, a, b, a/b)
	a, b = busy.percentile(99), calm.percentile(99)
	fmt.Fprintf(stdout, "p99 of %d messages meanwhile: %.1f ms; calm %.1f ms: %.2f ×\n", len(busy), a, b, a/b)
	return nil
}

// measureImageRate stores files of 200 KB, 16 at a time, for d. It returns the files per second.
func measureImageRate(store put, d time.Duration) (float64, error) {
	var stored atomic.Int64
	var all sync.WaitGroup
	errs := make([]error, 16)
	content := random(200_000)
	began := time.Now()
	for i := range errs {
		all.Go(func() {
			for ; time.Since(began) < d && errs[i] == nil; stored.Add(1) {
				errs[i] = store(content)
			}
		})
	}
	all.Wait()
	defer time.Sleep(time.Second) // the slowest node must not disturb the next system
	return float64(stored.Load()) / time.Since(began).Seconds(), errors.Join(errs...)
}
