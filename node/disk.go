package node

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
)

// maxReserve caps the reserve, which is the free space below which a disk counts as nearly full.
// The reserve leaves room for the log and for checkpoints, so that users can still delete messages.
const maxReserve = 1 << 30

// Reserve returns the free bytes below which a disk of the given size counts as nearly full:
// a tenth of the disk, but at most 1 GiB.
func Reserve(size uint64) uint64 { return min(maxReserve, size/10) }

// diskUsage is a measurement of the data directory's disk, in bytes.
type diskUsage struct{ free, size uint64 }

// nearlyFull reports whether the free space is below the reserve. For hysteresis, a disk that was
// nearly full before needs a quarter more than the reserve to recover.
func (s *diskUsage) nearlyFull(before bool) bool {
	need := Reserve(s.size)
	if before {
		need += need / 4
	}
	return s.free < need
}

// housekeeping does the periodic work of every node, once a second. It measures the disk, logs
// warnings, and compacts the log to LogBytes. A follower that lags by more than that gets a snapshot.
// The log can exceed the limit briefly, because only checkpointed entries can be deleted.
func (n *Node) housekeeping(ctx context.Context) {
	defer n.storeContact(0)
	logged := make(warningLog)
	limit := n.cfg.LogBytes
	var loopingSince time.Time
	for ok := true; ok; ok = pause.For(ctx, time.Second) {
		n.measureDisk()
		_ = n.store.FlushCommitted() // an error makes the node exit anyway
		n.store.ReleasePages()
		n.fsm.ReleasePages()
		n.storeContactIfDue()
		n.checkReplaced()
		loopingSince = n.checkSnapshotLoop(loopingSince)
		n.logWarnings(logged, time.Now())
		n.activity.tick(time.Now())
		keep := n.store.EntriesWithin(limit)
		if keep < n.store.EntriesWithin(math.MaxInt) {
			// Once the log has hit its limit, aim lower. The free pages keep the file from growing again.
			limit = n.cfg.LogBytes / 8 * 7
		}
		if err := n.trimLog(keep); err != nil && ctx.Err() == nil {
			n.log.Warn("cannot delete old log entries, retrying", "error", err)
		}
	}
}

func (n *Node) measureDisk() {
	free, size, err := n.cfg.DiskSpace(n.cfg.Dir)
	if err != nil { // the operating system cannot report disk space
		return
	}
	now := &diskUsage{free, size}
	n.space.Store(now)
	n.diskFull.Store(now.nearlyFull(n.diskFull.Load()))
}

// diskSpace returns the latest measurement of the disk, or zeros if there is none.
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
	return fmt.Sprintf("the disk is nearly full, with %d MB left: make space, or use a larger disk; "+
		"the cluster accepts new messages only while a majority of the nodes has more than %d MB",
		s.free/1e6, Reserve(s.size)/1e6)
}

// checkDisks decides whether the cluster accepts new messages and users, which requires a majority
// of voters with free disk space. An unreachable voter counts as having none, but only after
// awayAfter polls, because most nodes come back soon.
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
	d.shortPolls++
	if full == 0 || voters-full-away > voters/2 {
		d.shortPolls = 0
	}
	d.diskFull = voters-full <= voters/2 || d.shortPolls >= awayAfter
}

// awayAfter is the number of consecutive polls after which an unreachable voter no longer counts
// as having disk space.
const awayAfter = 10
