package files

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Amount is a number of files and their size.
type Amount struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
}

// Sum returns how much some files are.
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
	Named   Amount // by messages
	Lacking Amount // on this node, and not lost
	Lost    Amount
	Damaged int // found since the start
}

// Health returns what Tend has found.
func (k *Replicator) Health() Health {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.health
}

const (
	copyRate = 20_000_000      // bytes a second, so that the log has the disk most of the time
	copyTurn = 5 * time.Second // then newer files come first
)

// Due returns whether Tend may have work.
func (k *Replicator) Due() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tended != k.cfg.State.FilesChanged() || k.health.Lacking.Files > 0 || time.Now().After(k.nextDue)
}

// Reconcile deletes files that no message can name any more, and copies some that this node lacks. It returns
// whether deletions wait for a log entry, because the time of an idle cluster stands still.
func (k *Replicator) Reconcile(ctx context.Context) (needsEntry bool) {
	k.mu.Lock()
	k.tended, k.nextDue = k.cfg.State.FilesChanged(), time.Now().Add(time.Minute)
	k.mu.Unlock()
	for _, id := range k.pending.expire() {
		os.Remove(k.store.path(id, extPart))
	}
	needsEntry = k.sweep()
	k.copyLacking(ctx)
	return needsEntry
}

// Hold keeps this node from deleting files, until release is called. A backup needs that.
func (k *Replicator) Hold() (release func()) {
	k.holds.Add(1)
	return func() { k.holds.Add(-1) }
}

func (k *Replicator) sweep() (needsEntry bool) {
	now := k.cfg.Now()
	for _, id := range k.store.list() {
		named, ever := k.cfg.State.NamesFile(id)
		if ever {
			needsEntry = needsEntry || !named && id.Expired(now)
			continue
		}
		if k.holds.Load() > 0 { // afterwards: a backup that begins later does not name the file
			break
		}
		if err := k.store.remove(id); err != nil {
			k.cfg.Logger.Warn("cannot delete a file, retrying after the next start", "error", err)
		}
	}
	return needsEntry
}

// copyLacking copies files, the newest first.
func (k *Replicator) copyLacking(ctx context.Context) {
	all := k.cfg.State.Files()
	named := Sum(all)
	lacking := slices.DeleteFunc(all, func(f parley.File) bool { return k.store.has(f.ID) })
	slices.SortFunc(lacking, func(a, b parley.File) int { return bytes.Compare(b.ID[:], a.ID[:]) })
	c := &census{}
	if len(lacking) > 0 {
		servers, _ := k.cfg.State.Servers()
		c = k.takeCensus(ctx, servers, lacking, func(*census) bool { return false })
	}
	k.report(named, c)
	defer k.report(named, c)
	pace := &paced{ctx: ctx, began: time.Now()}
	for i, f := range lacking {
		if ctx.Err() != nil || time.Since(pace.began) > copyTurn {
			return
		}
		if _, found := c.holder(i); !found || k.pending.arrives(f.ID) || k.store.has(f.ID) || k.cfg.Space() < f.Bytes() {
			continue
		}
		var err error
		if f, pace.r, err = k.open(ctx, f.ID, partSize); err == nil {
			err = k.store.add(f, pace)
		}
		if err != nil {
			k.cfg.Logger.Debug("cannot copy a file, retrying", "file", lacking[i].ID, "error", err) // status says what is lacking
		}
	}
}

// report updates the health. The census is of the files that this node lacked.
func (k *Replicator) report(named Amount, c *census) {
	h := Health{Named: named}
	for i, f := range c.files {
		if c.lost(i) {
			h.Lost.add(f)
		} else if !k.store.has(f.ID) {
			h.Lacking.add(f)
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	h.Damaged = k.health.Damaged
	k.health = h
}

// paced reads at copyRate.
type paced struct {
	ctx   context.Context
	r     io.Reader
	began time.Time
	bytes int
}

func (p *paced) Read(b []byte) (int, error) {
	if !pause.For(p.ctx, time.Duration(p.bytes)*(time.Second/copyRate)-time.Since(p.began)) {
		return 0, p.ctx.Err()
	}
	n, err := p.r.Read(b)
	p.bytes += n
	return n, err
}
