// Package backupdir manages the directory of 'parley admin backup --dir'. It adds backups, deletes expired
// ones, and finds those that a restore needs. See ADR 124. The directory has:
//
//	000041-2026-12-17T030000Z-5f1c09ab-full.parley   a full backup: number, time, node
//	000042-2026-12-17T030500Z-5f1c09ab.parley        an incremental backup
//	files/                                           the files of messages, for all backups
//	backup.lock                                      locked while a backup is made
//	backup.part                                      the backup that is being made
//
// There is no index that could disagree with the files. Nothing with another name is changed.
package backupdir

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
)

const (
	filesName = "files"
	lockName  = "backup.lock"
	partName  = "backup.part"

	timeLayout = "2006-01-02T150405Z" // without colons, which some file systems refuse
)

var backupName = regexp.MustCompile(`^(\d{6,18})-([-\dTZ]+)-([0-9a-f]{8})(-full)?\.parley$`)

// backup is what the name of a backup file says.
type backup struct {
	path   string
	number int64     // orders the backups, whatever the clocks said
	time   time.Time // the cluster's time when the backup began
	node   string    // see nodeTag
	full   bool
}

// nodeTag abbreviates a server ID for the name of a backup.
func nodeTag(server string) string { return fmt.Sprintf("%.8s", server) }

func (b backup) name() string {
	kind := ""
	if b.full {
		kind = "-full"
	}
	return fmt.Sprintf("%06d-%s-%s%s.parley", b.number, b.time.UTC().Format(timeLayout), b.node, kind)
}

// parseName is the inverse of [backup.name].
func parseName(path string) (b backup, ok bool) {
	m := backupName.FindStringSubmatch(filepath.Base(path))
	if m == nil {
		return b, false
	}
	number, _ := strconv.ParseInt(m[1], 10, 64) // 18 digits always fit
	began, err := time.Parse(timeLayout, m[2])
	return backup{path: path, number: number, time: began, node: m[3], full: m[4] != ""}, err == nil
}

// list returns the backups in dir, oldest first.
func list(dir string) (backups []backup, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if b, ok := parseName(filepath.Join(dir, e.Name())); ok && !e.IsDir() {
			backups = append(backups, b)
		}
	}
	slices.SortStableFunc(backups, func(a, b backup) int { return cmp.Compare(a.number, b.number) })
	return backups, err
}

// FilesDir returns the directory for the files of messages in a directory of backups.
func FilesDir(dir string) string { return filepath.Join(dir, filesName) }

// Selection is the backup that the arguments of a command have named.
type Selection struct {
	Set   backupfile.Set // for a directory of backups, the newest file is the last
	Files string         // the directory with the files of messages; "" unless Set is in a directory of backups
	Dir   string         // the argument, if that was a directory
}

// Select interprets the arguments of a command that reads a backup; there must be at least one. A directory
// of backups stands for its newest backup. One backup in such a directory stands for itself and all that it
// is based on. Other arguments are the files of a backup set.
//
// If a directory's newest backup cannot be restored, the error names the newest that can. Select does not
// fall back on that one, because the user must decide to lose the difference.
func Select(args []string) (Selection, error) {
	path := args[0]
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		if len(args) > 1 {
			return Selection{}, fmt.Errorf("%s is a directory: name either one directory, or files", path)
		}
		set, err := newestSet(path)
		return Selection{Set: set, Files: FilesDir(path), Dir: path}, err
	}
	if _, ok := parseName(path); !ok {
		return Selection{Set: args}, nil
	}
	filesDir := FilesDir(filepath.Dir(path))
	if len(args) > 1 {
		return Selection{Set: args, Files: filesDir}, nil
	}
	set, err := backupfile.FindSet(path)
	return Selection{Set: set, Files: filesDir}, err
}

func newestSet(dir string) (backupfile.Set, error) {
	backups, err := list(dir)
	if err != nil {
		return nil, err
	}
	if len(backups) == 0 {
		return nil, fmt.Errorf("%s has no backup from 'parley admin backup --dir': name another directory, or a file", dir)
	}
	set, err := backupfile.FindSet(backups[len(backups)-1].path)
	if err == nil {
		_, err = fsm.CheckBackup(set)
	}
	if err == nil {
		return set, nil
	}
	found := survey(backups)
	for _, b := range slices.Backward(backups) {
		if found.faults[b.path] == nil {
			return nil, fmt.Errorf("the newest backup cannot be restored: %w; name the newest that can: %s", err, b.path)
		}
	}
	return nil, fmt.Errorf("no backup in %s can be restored: %w", dir, err)
}
