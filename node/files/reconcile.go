package files

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Amount is a number of files and their size.
type Amount struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
}

// Sum returns the number and total size of files.
func Sum(files []parley.File) (a Amount) {
	for _, f := range files {
		a.add(f)
	}
	return a
}

func (a *Amount) add(f parley.File) { *a = Amount{a.Files + 1, a.Bytes + f.Bytes()} }

// String returns a text such as "214 files (1.2 GB)".
func (a Amount) String() string {
	if a.Files == 1 {
		return fmt.Sprintf("1 file (%s)", parley.FormatSize(a.Bytes))
	}
	return fmt.Sprintf("%d files (%s)", a.Files, parley.FormatSize(a.Bytes))
}

// Health is what a node knows about its files.
type Health struct {
	Named   Amount // referenced by messages
	Lacking Amount // referenced and still to be fetched by this node
	Lost    Amount // referenced, but no node has them
	Damaged int    // damaged copies found since the node started
}

// Health returns what the last Reconcile found.
func (r *Replicator) Health() Health {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.health
}

const (
	copyRate = 20_000_000      // bytes per second, which leaves most of the disk's time to the Raft log
	copyTurn = 5 * time.Second // maximum time of one round of copying, so that new files do not wait for old ones
)

// Due reports whether Reconcile may have work to do.
func (r *Replicator) Due() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reconciled != r.cfg.State.FilesChanged() || r.health.Lacking.Files > 0 || time.Now().After(r.nextDue)
}

// Reconcile deletes the files that no message can refer to any more, and fetches some that this node lacks.
// It reports whether deletions are waiting for a log entry: an idle cluster's time does not advance, so
// uploads never expire.
func (r *Replicator) Reconcile(ctx context.Context) (needsEntry bool) {
	r.mu.Lock()
	r.reconciled, r.nextDue = r.cfg.State.FilesChanged(), time.Now().Add(time.Minute)
	r.mu.Unlock()
	for _, id := range r.pending.expire() {
		_ = os.Remove(r.store.path(id, extPart)) // the next start deletes what is left
	}
	needsEntry = r.sweep()
	r.fetchMissing(ctx)
	return needsEntry
}

// Hold stops this node from deleting files until release is called, for the duration of a backup.
func (r *Replicator) Hold() (release func()) {
	r.holds.Add(1)
	return func() { r.holds.Add(-1) }
}

func (r *Replicator) sweep() (needsEntry bool) {
	now := r.cfg.Now()
	for _, id := range r.store.list() {
		referenced, ever := r.cfg.State.NamesFile(id)
		if ever {
			needsEntry = needsEntry || !referenced && id.Expired(now)
			continue
		}
		if r.holds.Load() > 0 { // checked after the state: a backup that starts later does not include the file
			break
		}
		if err := r.store.remove(id); err != nil {
			r.cfg.Logger.Warn("cannot delete a file, retrying after the next start", "error", err)
		}
	}
	return needsEntry
}

// ErrHeld is returned by Purge while a backup keeps files from being deleted.
var ErrHeld = errors.New("a backup is reading the files")

// Purge durably deletes the files that no message can refer to any more, including incomplete and damaged
// copies. Unlike Reconcile, it returns an error if one of them stays.
func (r *Replicator) Purge(ctx context.Context) error {
	select {
	case r.fetching <- struct{}{}:
		defer func() { <-r.fetching }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	entries, err := os.ReadDir(r.store.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		var id parley.FileID
		text, ext, _ := strings.Cut(e.Name(), ".")
		if id.UnmarshalText([]byte(text)) != nil {
			continue
		}
		if _, ever := r.cfg.State.NamesFile(id); ever {
			continue
		}
		if r.holds.Load() > 0 { // checked after the state, as in sweep
			return ErrHeld
		}
		_ = r.store.remove(id) // if the file stays, the next line says why
		if err := os.Remove(r.store.path(id, ext)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.store.flush(r.store.dir)
}

// fetchMissing copies referenced files that this node lacks from other nodes, newest first.
func (r *Replicator) fetchMissing(ctx context.Context) {
	r.fetching <- struct{}{}
	defer func() { <-r.fetching }()
	all := r.cfg.State.Files()
	referenced := Sum(all)
	lacking := slices.DeleteFunc(all, func(f parley.File) bool { return r.store.has(f.ID) })
	slices.SortFunc(lacking, func(a, b parley.File) int { return bytes.Compare(b.ID[:], a.ID[:]) })
	c := &inventory{}
	if len(lacking) > 0 {
		servers, _ := r.cfg.State.Servers()
		c = r.takeInventory(ctx, servers, lacking, func(*inventory) bool { return false })
	}
	r.updateHealth(referenced, c)
	defer r.updateHealth(referenced, c)
	pace := &pacer{began: time.Now()}
	var copies errgroup.Group
	copies.SetLimit(parallelCopies)
	for i, f := range lacking {
		if ctx.Err() != nil || time.Since(pace.began) > copyTurn {
			break
		}
		if _, found := c.holder(i); !found || r.pending.isArriving(f.ID) || r.store.has(f.ID) || r.cfg.Space() < f.Bytes() {
			continue
		}
		copies.Go(func() error { return r.fetch(ctx, f.ID, pace) })
	}
	if err := copies.Wait(); err != nil {
		r.cfg.Logger.Debug("cannot copy a file, retrying", "error", err) // 'parley status' shows what is missing
	}
}

// parallelCopies is how many missing files a node copies at a time. Each takes at least two round trips,
// which limits a far node more than its line does. More would take the connections that clients' files need.
const parallelCopies = 3

// fetch copies one file from another node.
func (r *Replicator) fetch(ctx context.Context, id parley.FileID, pace *pacer) error {
	f, content, err := r.open(ctx, id, partSize)
	if err == nil {
		err = r.store.add(f, &pacedReader{ctx, content, pace})
	}
	if err != nil {
		return fmt.Errorf("file %v: %w", id, err)
	}
	return nil
}

// updateHealth recomputes Health from an inventory of the files that this node lacked.
func (r *Replicator) updateHealth(referenced Amount, c *inventory) {
	h := Health{Named: referenced}
	for i, f := range c.files {
		if c.lost(i) {
			h.Lost.add(f)
		} else if !r.store.has(f.ID) {
			h.Lacking.add(f)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	h.Damaged = r.health.Damaged
	r.health = h
}

// pacer counts the bytes that several pacedReaders have read since it began.
type pacer struct {
	began time.Time
	bytes atomic.Int64
}

// pacedReader limits a reader, together with the others of its pacer, to copyRate.
type pacedReader struct {
	ctx  context.Context
	r    io.Reader
	pace *pacer
}

func (p *pacedReader) Read(b []byte) (int, error) {
	due := p.pace.began.Add(time.Duration(p.pace.bytes.Load()) * (time.Second / copyRate))
	if !pause.For(p.ctx, time.Until(due)) {
		return 0, p.ctx.Err()
	}
	n, err := p.r.Read(b)
	p.pace.bytes.Add(int64(n))
	return n, err
}
