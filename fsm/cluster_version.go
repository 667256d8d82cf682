package fsm

import (
	"errors"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
)

// Version is the newest version of the state that this binary supports. The version that a cluster
// actually uses is replicated, and may be lower during a rolling upgrade; see [FSM.Version].
// docs/architecture.md explains how to add a version.
const Version = 1

// firstVersion is the version of a newly created cluster's state. It never changes, so that nodes
// with different binaries can form a cluster.
const firstVersion = 1

// Needs returns the lowest version of the state in which a command may be used.
func Needs(parley.Command) uint64 { return firstVersion }

// ErrVersion is wrapped by every error about data that only a newer binary can read.
var ErrVersion = errors.New("this binary is too old")

// TooOld returns the error for a state whose version is newer than this binary supports.
func TooOld(version uint64) error {
	return fmt.Errorf("%w: the state has version %d, and this binary supports up to version %d",
		ErrVersion, version, Version)
}

// Version returns the version of the state that the cluster currently uses. It decides the format of
// everything that other nodes may read, such as log entries and snapshots.
func (f *FSM) Version() uint64 { return f.version.Load() }

// AddSetVersion appends a command that raises the version of the state. A node whose binary does
// not support that version exits before it applies the entry.
func (b *Batch) AddSetVersion(version uint64) { b.addLeaderCommand(&setVersionCmd{version}) }

type setVersionCmd struct{ Version uint64 }

func (c *setVersionCmd) apply(st *state, _ origin) reply {
	st.version.Store(max(st.version.Load(), c.Version))
	return reply{}
}
