package backupdir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// prune deletes the cluster's expired backups, and then the files of messages that no remaining backup
// refers to. It reads all backups, and warns of those that cannot be restored.
func (j Job) prune(ctx context.Context, origin fsm.BackupOrigin) (deleted int, deletedFiles files.Amount, err error) {
	j.Progress("checking the older backups")
	all, err := list(j.Dir)
	if err != nil {
		return 0, deletedFiles, err
	}
	found := survey(all)
	own := ownBackups(all, origin)
	if foreign := len(all) - len(own); foreign > 0 {
		j.Warn(fmt.Sprintf("backups of another cluster in %s: %d; they never expire, so move them away", j.Dir, foreign))
	}
	others, err := readOthers(j.Dir, own)
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return 0, deletedFiles, err
	}
	expired := j.withoutBases(own[:countExpired(own, found, origin.Now, j.Keep)], others, found)
	for _, b := range expired { // newest first, so that a crash leaves no backup without its base
		if err := os.Remove(b.path); err != nil {
			return deleted, deletedFiles, err
		}
		deleted++
	}
	if err := disk.Sync(j.Dir); err != nil { // a power loss must not bring back backups without their files
		return deleted, deletedFiles, err
	}
	kept := slices.DeleteFunc(all, func(b backup) bool { return slices.Contains(expired, b) })
	if err := found.summarize(kept); err != nil {
		j.Warn(err.Error())
	}
	referenced, err := referencedFiles(kept, others, found)
	if err != nil {
		return deleted, deletedFiles, err
	}
	deletedFiles, err = files.Prune(FilesDir(j.Dir), referenced)
	return deleted, deletedFiles, err
}

// countExpired returns how many of the oldest backups are not needed to restore the state of any time
// since now-keep (a recovery window). These are the backups before the last intact full one that is at
// least that old. So after a pause in the backups, or a jump of the clock, the last set before it is kept
// for the whole period.
func countExpired(backups []backup, found findings, now time.Time, keep time.Duration) (expired int) {
	for i, b := range backups {
		switch age := now.Sub(b.time); {
		case age < 0: // its time is wrong, so it expires when a later backup is old enough
		case age < keep:
			return expired
		case b.full && found.faults[b.path] == nil:
			expired = i
		}
	}
	return expired
}

// referencedFiles returns the files of messages that the kept backups or the others refer to. It fails if one
// of the kept could not be read for a reason that may pass.
func referencedFiles(kept []backup, others []contents, found findings) (referenced []parley.File, err error) {
	for _, b := range kept {
		if err := found.faults[b.path]; err != nil && !errors.Is(err, fsm.ErrDamaged) && !errors.Is(err, errNoBase) {
			return nil, err
		}
		referenced = append(referenced, found.contents[b.path].files...)
	}
	for _, c := range others {
		referenced = append(referenced, c.files...)
	}
	return referenced, nil
}

// readOthers returns the intact backups in dir, or one level below, that are not among own: those of other
// clusters, and those that somebody has made by hand, renamed or set aside. It fails if it cannot read a file
// for a reason that may pass.
func readOthers(dir string, own []backup) (others []contents, err error) {
	beside, _ := fs.Glob(os.DirFS(dir), "*")         // it fails only for a malformed pattern
	below, _ := fs.Glob(os.DirFS(dir), "*/*.parley") // not */*, because an uploaded file can look like a backup
	for _, name := range slices.Concat(beside, below) {
		path := filepath.Join(dir, name)
		if slices.ContainsFunc(own, func(b backup) bool { return b.path == path }) {
			continue
		}
		var c contents
		_, err := backupfile.Peek(path) // refuses directories and pipes
		if err == nil {
			c, err = readContents(path)
		}
		switch {
		case err == nil:
			others = append(others, c)
		case !errors.Is(err, fsm.ErrDamaged) && !errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("make this file readable, or move it away: %w", err)
		}
	}
	return others, nil
}

// withoutBases returns the expired backups that none of the others needs for a restore, newest first.
func (j Job) withoutBases(expired []backup, others []contents, found findings) (unneeded []backup) {
	neededBy := make(map[backupfile.Sum]string) // the path of one of the others
	for _, c := range others {
		neededBy[c.base] = c.path
	}
	for _, c := range others {
		delete(neededBy, c.sum)
	}
	for _, b := range slices.Backward(expired) {
		c := found.contents[b.path]
		other, needed := neededBy[c.sum]
		if !needed || c.sum == (backupfile.Sum{}) { // a damaged backup has no sum
			unneeded = append(unneeded, b)
			continue
		}
		neededBy[c.base] = other
		if b.full {
			j.Warn(fmt.Sprintf("%s has expired, but stays as long as %s is based on it", b.path, other))
		}
	}
	return unneeded
}
