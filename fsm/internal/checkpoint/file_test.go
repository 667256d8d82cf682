package checkpoint

import (
	"path/filepath"
	"testing"
)

func TestCheckpointOpensWhereAddressSpaceIsShort(t *testing.T) {
	const wholeAddressSpace = 1 << 47
	db, err := openMapped(filepath.Join(t.TempDir(), "state.db"), wholeAddressSpace)
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}
