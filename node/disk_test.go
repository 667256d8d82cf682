package node

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// TestDiskNearlyFull: the cluster refuses new messages while the disks of a majority are nearly
// full, and accepts them again when there is space.
func TestDiskNearlyFull(t *testing.T) {
	t.Parallel()
	free := map[string]*atomic.Uint64{}
	c := newCluster(t, 3, func(cfg *Config) {
		left := free[cfg.Name]
		if left == nil {
			left = new(atomic.Uint64)
			left.Store(8 << 30)
			free[cfg.Name] = left
		}
		cfg.DiskSpace = func(string) (uint64, uint64, error) { return left.Load(), 100 << 30, nil }
	})
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	send := func() parley.Result {
		r, err := parley.NewSession(c.leader()).Do(deadline(t, patience), parley.Send{To: "ann", Body: "x"})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	free["n1"].Store(1 << 20)
	eventually(t, "a warning", func() bool {
		r, err := c.leader().Get(deadline(t, patience), parley.Status{})
		return err == nil && strings.HasPrefix(r.Detail, "n1: the disk is nearly full, with 1 MB left")
	})
	if r := send(); r.Code != parley.CodeOK {
		t.Errorf("with one full disk: %+v", r)
	}
	free["n2"].Store(1 << 20)
	eventually(t, "a refusal", func() bool { return send().Code == parley.CodeMailboxFull })
	must(t, c.leader(), parley.Ack{User: "ann", UpTo: 1 << 60})
	free["n2"].Store(maxReserve + 1) // above the reserve, but within the hysteresis
	c.nodes["n2"].measureDisk()
	if !c.nodes["n2"].diskFull.Load() {
		t.Error("a node at its reserve changes its mind")
	}
	free["n2"].Store(8 << 30)
	eventually(t, "messages again", func() bool { return send().Code == parley.CodeOK })
}

// A majority of the voters must have disk space. One that has been unreachable for long counts as full.
func TestDisksOfMajority(t *testing.T) {
	var d duties
	check := func(want bool, identities map[string]identity, times int) {
		t.Helper()
		servers := []raft.Server{{Address: "n1"}, {Address: "n2"}, {Address: "n3"}}
		for range times {
			d.checkDisks(servers, identities)
		}
		if d.diskFull != want {
			t.Errorf("%+v, %d times: %v", identities, times, d.diskFull)
		}
	}
	full, fine := identity{DiskFull: true}, identity{}
	check(false, map[string]identity{"n1": full, "n2": fine, "n3": fine}, 2*awayAfter)
	check(false, map[string]identity{"n1": fine}, 2*awayAfter)
	check(false, map[string]identity{"n1": full, "n2": fine}, awayAfter-1)
	check(true, map[string]identity{"n1": full, "n2": fine}, 1)
	check(false, map[string]identity{"n1": full, "n2": fine, "n3": fine}, 1)
	check(true, map[string]identity{"n1": full, "n2": full, "n3": fine}, 1)
}
