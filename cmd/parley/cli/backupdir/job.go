package backupdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/node/files"
)

const (
	// fullEvery is the age at which a backup set is no longer extended. It is less than a day, so that
	// a nightly job makes a full backup even if it starts a little earlier than the night before.
	fullEvery = 23 * time.Hour
	// maxSetSize limits the files of a backup set, because a restore has all of them open.
	maxSetSize = 1000
)

// Job adds one backup to a directory.
type Job struct {
	Dir  string        // is created if necessary
	Keep time.Duration // how far back a restore must be able to go; 0 keeps only the new backup

	// Origin describes the cluster. Run calls it once it has locked Dir.
	Origin func() (fsm.BackupOrigin, error)
	// Fetch writes a backup to w, an incremental one unless base is zero. It adds the files of its
	// messages to filesDir, and returns the amount of those that no node has.
	Fetch func(w io.Writer, base backupfile.Summary, filesDir string) (lost files.Amount, err error)

	Progress func(step string) // is told what Run begins to do
	Warn     func(text string) // is told of faults that do not affect the new backup
}

// Result describes what a [Job] has done.
type Result struct {
	Path      string       `json:"backup"` // "" if no backup was stored
	Full      bool         `json:"full"`
	Bytes     int64        `json:"bytes"`          // size of the backup, without the files of messages
	LostFiles files.Amount `json:"lost_files"`     // that the backup lacks, because no node has them
	StaleAsOf time.Time    `json:"as_of,omitzero"` // see [backupfile.Header.StaleAsOf]

	Deleted      int          `json:"deleted_backups"`
	DeletedFiles files.Amount `json:"deleted_files"`
}

// Run makes a backup, and verifies it with all that it is based on. The backup is incremental if there is
// a recent and intact one to build on. After a full backup that is not stale, Run deletes what has expired.
//
// Run fails if another Job uses the directory, or if that has only backups of other clusters. After an
// error, the result's Path says whether the backup was stored. If it was not, no backup was deleted.
// Nor is one if ctx ends before the deletions begin.
func (j Job) Run(ctx context.Context) (r Result, err error) {
	if err := os.MkdirAll(j.Dir, 0o700); err != nil {
		return r, err
	}
	lock, err := disk.Lock(filepath.Join(j.Dir, lockName), os.O_CREATE|os.O_RDWR)
	if err != nil {
		return r, fmt.Errorf("no backup was made: %w", err)
	}
	defer lock.Close()
	origin, err := j.Origin()
	if err != nil {
		return r, err
	}
	all, err := list(j.Dir)
	if err != nil {
		return r, err
	}
	own := ownBackups(all, origin)
	if len(own) == 0 && len(all) > 0 {
		return r, fmt.Errorf("%s has the backups of another cluster, such as %s: give each cluster its own directory",
			j.Dir, all[0].name())
	}
	if err := checkNotBehind(all, origin); err != nil {
		return r, err
	}
	next := backup{number: 1, time: origin.Now, node: nodeTag(origin.Server)}
	if len(all) > 0 {
		next.number = all[len(all)-1].number + 1
	}
	if r, err = j.add(next, j.chooseBase(own, origin)); err != nil || !r.Full || !r.StaleAsOf.IsZero() {
		return r, err
	}
	if r.Deleted, r.DeletedFiles, err = j.prune(ctx, origin); err != nil {
		return r, fmt.Errorf("%s is complete, but pruning failed: %w", r.Path, err)
	}
	return r, nil
}

// checkNotBehind refuses a stale backup with older data than an earlier one, because a restore takes the last
// backup in the directory. The backups of unknown nodes count too: those may have joined since this one was cut off.
func checkNotBehind(all []backup, origin fsm.BackupOrigin) error {
	if !origin.Stale {
		return nil
	}
	for _, b := range all {
		if s, err := backupfile.Peek(b.path); err == nil && s.Head.Index > origin.Index {
			return fmt.Errorf("no backup was made, because %s has newer data than this node, which reaches no majority: "+
				"to save this node's data anyway, name a file or another directory", b.path)
		}
	}
	return nil
}

// ownBackups returns the backups that a present or former node of the cluster has made.
func ownBackups(backups []backup, origin fsm.BackupOrigin) []backup {
	return slices.DeleteFunc(slices.Clone(backups), func(b backup) bool {
		return !slices.ContainsFunc(origin.Servers, func(server string) bool { return nodeTag(server) == b.node })
	})
}

// base is what an incremental backup builds on.
type base struct {
	set     backupfile.Set
	summary backupfile.Summary // of the newest backup in set
	written time.Time          // modification time of that backup
}

func readBase(path string) (b base, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return b, err
	}
	b.written = info.ModTime()
	if b.set, err = backupfile.FindSet(path); err != nil {
		return b, err
	}
	b.summary, err = fsm.CheckBackup(b.set)
	return b, err
}

// chooseBase returns the base of the next backup, which is zero if a full backup is due.
func (j Job) chooseBase(own []backup, origin fsm.BackupOrigin) base {
	if len(own) == 0 {
		return base{}
	}
	j.Progress("checking the previous backup")
	last, err := readBase(own[len(own)-1].path)
	if err != nil {
		j.Warn(fmt.Sprintf("making a full backup, because the previous one cannot be restored: %v", err))
		return base{}
	}
	first, _ := parseName(last.set[0]) // a renamed backup has the zero time, and counts as too old
	age := origin.Now.Sub(first.time)
	if age < 0 || age >= min(fullEvery, j.Keep) || len(last.set) >= maxSetSize {
		return base{}
	}
	if index := last.summary.Head.Index; index < origin.Generation || index > origin.Index {
		return base{} // the cluster has been restored since, or reverted to a snapshot of its disks
	}
	return last
}

// add writes a backup on top of a base, or a full one if that is zero. The backup gets its name only when
// it is on disk and verified, so a crash leaves nothing that looks like one.
func (j Job) add(b backup, on base) (Result, error) {
	b.full = on.set == nil
	part := filepath.Join(j.Dir, partName)
	// An existing file is not reused: it could be a link, or readable by others.
	if err := os.Remove(part); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Result{}, err
	}
	out, err := os.OpenFile(part, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return Result{}, err
	}
	defer func() { _ = os.Remove(part) }() // a no-op after the rename
	defer out.Close()
	// Reading all files of messages can take minutes, so an incremental backup reads only the changed ones.
	if err := j.scrubFiles(on.written); err != nil {
		return Result{}, err
	}
	lost, err := j.Fetch(out, on.summary, FilesDir(j.Dir))
	if err != nil {
		return Result{}, err
	}
	size, err := out.Seek(0, io.SeekCurrent)
	if err := errors.Join(err, out.Sync()); err != nil {
		return Result{}, err
	}
	disk.Uncache(out, size) // so that Verify reads what the disk has
	if err := out.Close(); err != nil {
		return Result{}, err
	}
	j.Progress("verifying the backup")
	info, err := fsm.VerifyBackup(append(on.set, part), func(parley.Message) {})
	if err != nil {
		return Result{}, fmt.Errorf("the new backup cannot be restored, and was discarded: %w", err)
	}
	path := filepath.Join(j.Dir, b.name())
	if err := disk.Rename(part, path); err != nil {
		return Result{}, err
	}
	return Result{Path: path, Full: b.full, Bytes: size, LostFiles: lost, StaleAsOf: info.StaleAsOf}, nil
}

// scrubFiles quarantines damaged copies among the files of messages that were modified since a time.
func (j Job) scrubFiles(since time.Time) error {
	j.Progress("checking the files of messages")
	damaged, err := files.Scrub(FilesDir(j.Dir), since)
	if damaged > 0 {
		j.Warn(fmt.Sprintf("damaged files in %s: %d; those that the cluster still has are copied again; check the disk",
			FilesDir(j.Dir), damaged))
	}
	return err
}
