package backupdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/files"
)

// prune deletes the cluster's expired backups, and then the files of messages that no remaining backup
// refers to. It reads all backups, and warns of those that cannot be restored.
func (j Job) prune(origin fsm.BackupOrigin) (deleted int, deletedFiles files.Amount, err error) {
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
	expired := own[:countExpired(own, found, origin.Now, j.Keep)]
	for _, b := range slices.Backward(expired) { // newest first, so that a crash leaves no backup without its base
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
	referenced, err := referencedFiles(j.Dir, kept, found)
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

// referencedFiles returns the files of messages that the kept backups refer to, or any other backup in
// dir or one level below: one that was made by hand, or set aside, shares the directory of files. It fails
// if it cannot read a backup for a reason that may pass.
func referencedFiles(dir string, kept []backup, found findings) (referenced []parley.File, err error) {
	for _, b := range kept {
		if err := found.faults[b.path]; err != nil && !errors.Is(err, fsm.ErrDamaged) && !errors.Is(err, errNoBase) {
			return nil, err
		}
		referenced = append(referenced, found.files[b.path]...)
	}
	beside, _ := fs.Glob(os.DirFS(dir), "*") // it fails only for a malformed pattern
	below, _ := fs.Glob(os.DirFS(dir), "*/*.parley")
	for _, name := range slices.Concat(beside, below) {
		path := filepath.Join(dir, name)
		if _, surveyed := found.files[path]; surveyed {
			continue
		}
		if _, err := fsm.PeekBackup(path); err != nil {
			continue
		}
		_, attached, err := fsm.FilesOfBackup(path)
		if err != nil && !errors.Is(err, fsm.ErrDamaged) {
			return nil, err
		}
		referenced = append(referenced, attached...)
	}
	return referenced, nil
}
