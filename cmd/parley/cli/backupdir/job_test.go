package backupdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/node/files"
)

const day = 24 * time.Hour

// cluster is a state that gains one user with each backup, and a job that backs it up.
type cluster struct {
	t        *testing.T
	state    *fsm.FSM
	origin   fsm.BackupOrigin
	job      Job
	warnings string // of the last backup
}

func newCluster(t *testing.T, server string) *cluster {
	state, err := fsm.Open(fsm.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { state.Close() })
	c := &cluster{t: t, state: state}
	c.origin = fsm.BackupOrigin{Now: time.Date(2030, 1, 1, 3, 0, 0, 0, time.UTC), Server: server, Servers: []string{server}}
	c.job = Job{
		Dir:    filepath.Join(t.TempDir(), "backup"),
		Keep:   3 * day,
		Origin: func() (fsm.BackupOrigin, error) { return c.origin, nil },
		Fetch: func(w io.Writer, base backupfile.Summary, _ string) (files.Amount, error) {
			var staleAsOf time.Time
			if c.origin.Stale {
				staleAsOf = c.origin.Now
			}
			return files.Amount{}, state.Backup(w, base, staleAsOf, nil)
		},
		Progress: func(string) {},
		Warn:     func(text string) { c.warnings += text + "\n" },
	}
	return c
}

// backUpAfter moves the clock, adds a user and runs the job. The directory must then yield all users.
func (c *cluster) backUpAfter(d time.Duration) Result {
	c.t.Helper()
	c.origin.Now = c.origin.Now.Add(d)
	c.origin.Index++
	var b fsm.Batch
	b.Add(parley.Request{Command: parley.CreateUser{Name: fmt.Sprint("u", c.origin.Index)}})
	c.state.Apply(&raft.Log{Index: c.origin.Index, Term: 1, Data: b.Encode(c.origin.Now)})
	c.must(c.state.Checkpoint(c.t.Context()))
	c.warnings = ""
	r, err := c.job.Run(c.t.Context())
	c.must(err)
	if users := c.usersIn(c.job.Dir); users != c.origin.Index {
		c.t.Fatalf("the newest backup has %d users, want %d", users, c.origin.Index)
	}
	return r
}

func (c *cluster) usersIn(path string) uint64 {
	c.t.Helper()
	selected, err := Select([]string{path})
	c.must(err)
	info, err := fsm.VerifyBackup(selected.Set, func(parley.Message) {})
	c.must(err)
	return info.Users
}

// want checks the backups in the directory, as in "1F 2 3": their numbers, with F for a full one.
func (c *cluster) want(want string) {
	c.t.Helper()
	backups, err := list(c.job.Dir)
	c.must(err)
	var got []string
	for _, b := range backups {
		text := fmt.Sprint(b.number)
		if b.full {
			text += "F"
		}
		got = append(got, text)
	}
	if !slices.Equal(got, strings.Fields(want)) {
		c.t.Fatalf("backups: %v, want %s", got, want)
	}
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("error %v, want %q", err, text)
	}
}

func flipBit(path string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	b[len(b)/2] ^= 1
	return os.WriteFile(path, b, 0o600)
}

func TestBackupsCoverTheRecoveryWindow(t *testing.T) {
	t.Parallel()
	const year = 365 * day
	for name, test := range map[string]struct {
		pauses []time.Duration // before each backup
		want   string
	}{
		"every five minutes":           {[]time.Duration{0, 5 * time.Minute, 5 * time.Minute}, "1F 2 3"},
		"nightly, a little earlier":    {[]time.Duration{0, day - time.Minute, day - time.Minute}, "1F 2F 3F"},
		"sets expire as a whole":       {[]time.Duration{0, time.Hour, day, time.Hour, day, day, day}, "3F 4 5F 6F 7F"},
		"a pause of a month":           {[]time.Duration{0, day, time.Hour, 30 * day, day, day}, "2F 3 4F 5F 6F"},
		"the window passes the pause":  {[]time.Duration{0, day, time.Hour, 30 * day, day, day, day}, "4F 5F 6F 7F"},
		"all clocks are ahead once":    {[]time.Duration{0, year, -year + day}, "1F 2F 3F"},
		"a future backup expires, too": {[]time.Duration{0, year, -year + day, 3 * day}, "3F 4F"},
		"all clocks are behind once":   {[]time.Duration{0, day, -year, year + day}, "1F 2F 3F 4F"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, "aaaaaaaa")
			for _, pause := range test.pauses {
				c.backUpAfter(pause)
				if c.warnings != "" {
					t.Error(c.warnings)
				}
			}
			c.want(test.want)
		})
	}
}

func TestKeepZeroLeavesOnlyTheNewBackup(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	c.backUpAfter(0)
	c.backUpAfter(0)
	c.job.Keep = 0
	if r := c.backUpAfter(0); r.Deleted != 2 {
		t.Errorf("%+v, want 2 deleted backups", r)
	}
	c.want("3F")
}

func TestBrokenSetIsNotExtended(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(path string) error{
		"deleted": os.Remove,
		"flipped": flipBit,
		"emptied": func(path string) error { return os.Truncate(path, 0) },
	} {
		for victim := range 2 {
			t.Run(fmt.Sprint(name, victim+1), func(t *testing.T) {
				c := newCluster(t, "aaaaaaaa")
				set := []Result{c.backUpAfter(0), c.backUpAfter(time.Hour), c.backUpAfter(time.Hour)}
				c.must(damage(set[victim].Path))
				_, err := Select([]string{c.job.Dir})
				wantError(t, err, []string{"no backup in", "name the newest that can: " + set[0].Path}[victim])
				if r := c.backUpAfter(time.Hour); !r.Full || !strings.Contains(c.warnings, "the previous one cannot be restored") {
					t.Errorf("%+v with the warnings %q, want a full backup and its reason", r, c.warnings)
				}
				wantError(t, CheckAll(c.job.Dir), "backups cannot be restored")
				c.backUpAfter(3 * day)
				c.want("4F 5F")
			})
		}
	}
}

func TestDamagedBackupDoesNotReplaceAnIntactOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	c.backUpAfter(0)
	c.must(flipBit(c.backUpAfter(day).Path))
	c.backUpAfter(30 * day)
	c.want("1F 2F 3F")
}

func TestOneBackupStandsForItsSet(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	made := []Result{c.backUpAfter(0), c.backUpAfter(time.Hour), c.backUpAfter(time.Hour), c.backUpAfter(day)}
	for i, r := range made {
		if users := c.usersIn(r.Path); users != uint64(i+1) {
			t.Errorf("%s has %d users, want %d", r.Path, users, i+1)
		}
	}
}

func TestRestoredClusterBeginsANewSet(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	c.backUpAfter(0)
	c.origin.Generation = c.origin.Index + 1
	c.origin.Server, c.origin.Servers = "bbbbbbbb", []string{"aaaaaaaa", "bbbbbbbb"}
	c.backUpAfter(time.Hour)
	c.backUpAfter(time.Hour)
	c.want("1F 2F 3")
	c.backUpAfter(3 * day)
	c.want("2F 3 4F")
}

func TestForeignFilesAreLeftAlone(t *testing.T) {
	t.Parallel()
	c, other := newCluster(t, "aaaaaaaa"), newCluster(t, "bbbbbbbb")
	c.backUpAfter(0)
	other.backUpAfter(0)
	foreign := other.backUpAfter(day).Path
	other.job.Dir = c.job.Dir
	_, err := other.job.Run(t.Context())
	wantError(t, err, "has the backups of another cluster")

	content, err := os.ReadFile(foreign)
	c.must(err)
	names := []string{filepath.Base(foreign), "by-hand.parley", "files/notes.lost", "old/" + filepath.Base(foreign)}
	c.must(os.Mkdir(filepath.Join(c.job.Dir, "old"), 0o700))
	for _, name := range names {
		c.must(os.WriteFile(filepath.Join(c.job.Dir, name), content, 0o600))
	}
	c.backUpAfter(time.Hour)
	c.want("1F 2F 3")
	c.job.Keep = 0
	c.backUpAfter(30 * day)
	c.want("2F 4F")
	if !strings.Contains(c.warnings, "backups of another cluster") {
		t.Errorf("warnings: %q", c.warnings)
	}
	for _, name := range names {
		_, err := os.Stat(filepath.Join(c.job.Dir, name))
		c.must(err)
	}
}

func TestRenamedBackupKeepsItsBases(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	made := []Result{c.backUpAfter(0), c.backUpAfter(time.Hour), c.backUpAfter(time.Hour), c.backUpAfter(time.Hour)}
	renamed := filepath.Join(c.job.Dir, "before-upgrade.parley")
	c.must(os.Rename(made[2].Path, renamed))
	c.job.Keep = 0
	c.backUpAfter(day)
	c.want("1F 2 5F")
	if !strings.Contains(c.warnings, renamed+" is based on") {
		t.Errorf("warnings: %q", c.warnings)
	}

	// A whole set needs nothing else.
	c.must(os.Mkdir(filepath.Join(c.job.Dir, "old"), 0o700))
	for _, r := range made[:2] {
		c.must(os.Link(r.Path, filepath.Join(c.job.Dir, "old", filepath.Base(r.Path))))
	}
	c.must(os.Rename(renamed, filepath.Join(c.job.Dir, "old", filepath.Base(renamed))))
	c.backUpAfter(day)
	c.want("6F")
}

// TestInterruptedRunDeletesNothing has an operator who notices a wrong --keep, and presses Ctrl-C.
func TestInterruptedRunDeletesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	c.backUpAfter(0)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	c.job.Keep = 0
	c.job.Progress = func(step string) {
		if step == "checking the older backups" {
			interrupt()
		}
	}
	_, err := c.job.Run(ctx)
	wantError(t, err, context.Canceled.Error())
	c.want("1F 2F")
}

func TestFailedRunChangesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	c.backUpAfter(0)
	c.backUpAfter(day)
	part := filepath.Join(c.job.Dir, partName)
	for want, fetchErr := range map[string]error{"no space left": syscall.ENOSPC, "was discarded": nil} {
		job := c.job
		job.Keep = 0
		job.Fetch = func(w io.Writer, _ backupfile.Summary, _ string) (files.Amount, error) {
			_, err := io.WriteString(w, "half a backup")
			return files.Amount{}, errors.Join(err, fetchErr)
		}
		_, err := job.Run(t.Context())
		wantError(t, err, want)
		c.want("1F 2F")
		if _, err := os.Stat(part); err == nil {
			t.Errorf("%s is left", part)
		}
	}
	c.must(os.WriteFile(part, make([]byte, 1<<20), 0o600)) // as after a crash
	c.backUpAfter(time.Hour)
	c.want("1F 2F 3")
}

func TestStaleBackupNeitherDeletesNorHidesAnother(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	c.job.Keep = 0
	c.backUpAfter(0)
	c.origin.Stale = true
	if r := c.backUpAfter(day); !r.StaleAsOf.Equal(c.origin.Now) {
		t.Errorf("the backup is marked with %v, want %v", r.StaleAsOf, c.origin.Now)
	}
	c.want("1F 2F")

	c.origin.Index--
	_, err := c.job.Run(t.Context())
	wantError(t, err, "has newer data than this node")
	c.want("1F 2F")
}

// A node that was left behind by a restore does not know the nodes that have made backups since.
func TestStaleBackupDoesNotHideThatOfAnUnknownNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	own := c.backUpAfter(0).Path
	newer := backup{number: 2, time: c.origin.Now, node: "bbbbbbbb", full: true}
	if err := errors.Join(os.Rename(own, filepath.Join(c.job.Dir, newer.name())), os.WriteFile(own, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.origin.Stale = true
	c.origin.Index--
	_, err := c.job.Run(t.Context())
	wantError(t, err, newer.name()+" has newer data than this node")
}
