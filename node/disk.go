package node

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
)

// maxReserve is the free space on a disk below which the disk counts as nearly full. On a small
// disk, it is a tenth of the disk. The reserve has space for the log and for checkpoints, so that
// users can still delete messages.
const maxReserve = 1 << 30

// Reserve returns the reserve of a disk with a size.
func Reserve(size uint64) uint64 { return min(maxReserve, size/10) }

// diskUsage is what a node knows about its disk.
type diskUsage struct{ free, size uint64 }

// nearlyFull reports whether the free space is less than the reserve. After it was, there must be a
// quarter more.
func (s *diskUsage) nearlyFull(before bool) bool {
	need := Reserve(s.size)
	if before {
		need += need / 4
	}
	return s.free < need
}

// housekeeping watches the disk, logs warnings, and keeps the log below LogBytes. A node that lags
// by more gets a snapshot. The log can be larger for a moment, because its newest entries are not in
// a checkpoint yet.
func (n *Node) housekeeping(ctx context.Context) {
	logged := make(warningLog)
	limit := n.cfg.LogBytes
	for ok := true; ok; ok = pause.For(ctx, time.Second) {
		n.measureDisk()
		_ = n.store.FlushCommitted() // an error ends the node
		n.store.ReleasePages()
		n.fsm.ReleasePages()
		n.checkReplaced(ctx)
		n.logWarnings(logged, time.Now())
		n.activity.tick(time.Now())
		keep := n.store.EntriesWithin(limit)
		if keep < n.store.EntriesWithin(math.MaxInt) {
			limit = n.cfg.LogBytes / 8 * 7 // the rest of the file stays free, so that it does not grow again
		}
		if err := n.compact(keep); err != nil && ctx.Err() == nil {
			n.log.Warn("cannot delete old log entries, retrying", "error", err)
		}
	}
}

func (n *Node) measureDisk() {
	free, size, err := n.cfg.DiskSpace(n.cfg.Dir)
	if err != nil { // this system does not tell
		return
	}
	now := &diskUsage{free, size}
	n.space.Store(now)
	n.diskFull.Store(now.nearlyFull(n.diskFull.Load()))
}

// diskSpace returns what was measured last. It is 0 if this system does not tell.
func (n *Node) diskSpace() diskUsage {
	if s := n.space.Load(); s != nil {
		return *s
	}
	return diskUsage{}
}

func (n *Node) diskWarning() string {
	s := n.diskSpace()
	if !n.diskFull.Load() {
		return ""
	}
	return fmt.Sprintf("the disk is nearly full, with %d MB left: make space, or use a larger disk; the cluster accepts new messages only while a majority of the nodes has more than %d MB",
		s.free/1e6, Reserve(s.size)/1e6)
}

// checkDisks decides whether the cluster accepts new messages and users. It does if a majority has
// space. A node that does not answer has none, but only after some time, because most nodes are back
// soon.
func (d *duties) checkDisks(servers []raft.Server, identities map[string]identity) {
	voters, full, away := 0, 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if id, ok := identities[string(s.Address)]; !ok {
			away++
		} else if id.DiskFull {
			full++
		}
	}
	if d.shortPolls++; full == 0 || voters-full-away > voters/2 {
		d.shortPolls = 0
	}
	d.diskFull = voters-full <= voters/2 || d.shortPolls >= awayAfter
}

// awayAfter is the number of polls in a row after which a node without an answer counts as away.
const awayAfter = 10
