package node

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/node/internal/store"
)

// TestRecover recovers a cluster twice from the same copy of a node's data. Each time, the new
// generation must accept old and new clients, and must not give out an ID again.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	must(t, c.leader(), parley.Send{To: "ann", Body: "in the copy"})
	c.stop("n1")
	copied := filepath.Join(t.TempDir(), "n1")
	if err := os.CopyFS(copied, os.DirFS(filepath.Join(c.dir, "n1"))); err != nil {
		t.Fatal(err)
	}
	c.start("n1")
	for _, round := range []string{"first", "second"} {
		lost := must(t, c.leader(), parley.Send{To: "ann", Body: "lost"}).Message
		session := parley.NewSession(c.leader())
		if _, err := session.Do(deadline(t, patience), parley.Send{To: "ann", Body: "lost"}); err != nil {
			t.Fatal(err)
		}
		for _, name := range c.names {
			c.kill(name)
			if err := os.RemoveAll(filepath.Join(c.dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		dir := filepath.Join(c.dir, "n1")
		if err := os.CopyFS(dir, os.DirFS(copied)); err != nil {
			t.Fatal(err)
		}
		previous, err := Recover(RecoverConfig{Dir: dir, Name: "n1"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(filepath.Join(previous, "node.json")); err != nil {
			t.Error("the previous data is not complete:", err)
		}
		r, err := c.startAlone("n1").Get(deadline(t, patience), parley.Status{})
		if err != nil || !strings.HasPrefix(r.Detail, "n2 is in --members, but not in the cluster") {
			t.Errorf("warnings after a recovery: %q, %v", r.Detail, err)
		}
		for _, name := range c.names[1:] {
			c.start(name, func(cfg *Config) { cfg.Join = true })
		}
		c.announced()
		sent := must(t, c.leader(), parley.Send{To: "ann", Body: round})
		if sent.Message <= lost {
			t.Errorf("%s recovery: new message %v, lost message %v", round, sent.Message, lost)
		}
		for _, n := range c.nodes {
			mail := inbox(t, n, "ann")
			if len(mail) != 2 || mail[0].Body != "in the copy" || mail[1].Body != round {
				t.Errorf("%s recovery: mail %v", round, mail)
			}
		}
	}

	last := c.nodes["n1"]
	for _, name := range c.names[1:] {
		if _, err := last.Remove(deadline(t, patience), name); err != nil {
			t.Fatal(err)
		}
		c.kill(name)
	}
	if err := last.fsm.Checkpoint(deadline(t, patience)); err != nil {
		t.Fatal(err)
	}
	c.forgetStalls("n1")
	if r, err := last.Get(deadline(t, patience), parley.Status{}); err != nil || r.Detail != "" {
		t.Errorf("warnings after the others were removed on purpose: %q, %v", r.Detail, err)
	}
}

// A recovery that is not confirmed leaves the data unchanged.
func TestRecoverChangesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	dir := filepath.Join(c.dir, "n1")
	if _, err := Recover(RecoverConfig{Dir: dir, Name: "n1"}); err == nil {
		t.Error("the data of a running node was recovered")
	}
	c.stop("n1")
	no, began := errors.New("no"), time.Now()
	_, err := Recover(RecoverConfig{Dir: dir, Name: "n1", Confirm: func(data RecoveredData) error {
		if data.Newest.After(began) || data.Newest.Before(began.Add(-patience)) || data.Issuer != "" {
			t.Errorf("the data is %+v", data)
		}
		return no
	}})
	if !errors.Is(err, no) {
		t.Error(err)
	}
	if index := c.startAlone("n1").fsm.Generation(); index != 0 {
		t.Error("generation", index)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "data-*")); left != nil {
		t.Error("left over:", left)
	}
	if _, err := Recover(RecoverConfig{Dir: t.TempDir(), Name: "n1"}); err == nil {
		t.Error("an empty directory was recovered")
	}
}

// A node stops when it learns that another node has data of a later generation.
func TestReplacedNodeStops(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, nil).leader()
	if err := n.CheckGeneration("n2", 0); err != nil || n.Err() != nil {
		t.Fatal("the same generation:", err, n.Err())
	}
	if err := n.CheckGeneration("n2", 5); err == nil {
		t.Error("a connection with a later generation was accepted")
	}
	if err := n.Err(); err == nil || !strings.Contains(err.Error(), "was replaced by a restore") {
		t.Error("the node continues:", err)
	}
}

// TestRestoreBackup starts a cluster from a backup, in an empty directory and in one with data.
func TestRestoreBackup(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	must(t, c.leader(), parley.Send{To: "ann", Body: "in the backup"})
	path := filepath.Join(t.TempDir(), "backup")
	out, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(c.follower().Backup(deadline(t, patience), out, backupfile.Summary{}, nil), out.Close()); err != nil {
		t.Fatal(err)
	}
	must(t, c.leader(), parley.Send{To: "ann", Body: "lost"})
	for _, name := range c.names {
		c.kill(name)
	}
	if err := os.RemoveAll(filepath.Join(c.dir, "n1")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"n1", "n2"} {
		dir := filepath.Join(c.dir, name)
		previous, err := Recover(RecoverConfig{Dir: dir, Name: name, Backup: backupfile.Set{path}})
		if err != nil {
			t.Fatal(err)
		}
		if had := name == "n2"; had != (previous != "") {
			t.Errorf("the previous data of %s is in %q", name, previous)
		}
		mail := inbox(t, c.startAlone(name), "ann")
		if len(mail) != 1 || mail[0].Body != "in the backup" {
			t.Errorf("%s: mail %v", name, mail)
		}
		c.kill(name)
	}
}

// A restore is the last resort against an entry that crashes every node, so it must not crash on it too.
func TestRestoreSurvivesAnEntryThatCannotBeApplied(t *testing.T) {
	t.Parallel()
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	c := newCluster(t, 1, nil)
	dir, path := filepath.Join(c.dir, "n1"), filepath.Join(t.TempDir(), "backup")
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	out, err := os.Create(path)
	check(err)
	check(c.leader().Backup(deadline(t, patience), out, backupfile.Summary{}, nil), out.Close())
	c.stop("n1")

	d, err := store.OpenDir(dir, "n1")
	check(err)
	s, err := d.OpenStore(store.Config{Timeout: diskTimeout})
	check(err)
	last, err := s.Log().LastIndex()
	check(err)
	malformed := &raft.Log{Index: last + 1, Term: 99, Type: raft.LogConfiguration, Data: []byte("not a configuration")}
	check(s.Log().StoreLog(malformed), s.Close(), d.Close())

	_, err = Recover(RecoverConfig{Dir: dir, Name: "n1", Backup: backupfile.Set{path}, Confirm: func(data RecoveredData) error {
		if cause := data.Access.Unknown; cause == nil || !strings.Contains(cause.Error(), "of term 99") {
			t.Errorf("the comparison has ended with %v", cause)
		}
		return nil
	}})
	check(err)
	must(t, c.startAlone("n1"), parley.Send{To: "ann", Body: "restored"})
}
