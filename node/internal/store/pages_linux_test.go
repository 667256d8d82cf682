package store

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// TestReleasePages also fails if raft-boltdb renames the field with its database.
func TestReleasePages(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	db, err := openBolt(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := db.StoreLog(&raft.Log{Index: 1, Data: make([]byte, 8<<20)}); err != nil {
		t.Fatal(err)
	}
	mapped := func() (kib int) {
		maps, _ := os.ReadFile("/proc/self/smaps")
		_, rest, _ := strings.Cut(string(maps), path)
		_, rest, _ = strings.Cut(rest, "Rss:")
		fmt.Sscan(rest, &kib)
		return kib
	}
	db.GetLog(1, &raft.Log{})
	before := mapped()
	(&Store{log: log{bolt: db}}).ReleasePages()
	if after := mapped(); after >= before/2 {
		t.Errorf("%d KiB are mapped, and %d before", after, before)
	}
}
