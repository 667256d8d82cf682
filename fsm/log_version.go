package fsm

import (
	"errors"
	"fmt"

	"github.com/parley-chat/parley"
)

// Version is the newest version of the state that this program can do. The state has its
// own version, which is the same on all nodes; see [FSM.Version]. docs/architecture.md says
// how to add a version.
const Version = 1

// firstVersion is the version of a new state. It never changes, because nodes with
// different programs can form a cluster.
const firstVersion = 1

// Needs returns the version of the state that a command needs.
func Needs(parley.Command) uint64 { return firstVersion }

// ErrVersion is in the chain of every error about a state that needs a newer program.
var ErrVersion = errors.New("this program is too old")

// TooOld returns the error for a state of a version that this program cannot do.
func TooOld(version uint64) error {
	return fmt.Errorf("%w: the state has version %d, and this program can do version %d", ErrVersion, version, Version)
}

// Version returns the version of the state. Everything that other nodes may read is written
// as this version says.
func (f *FSM) Version() uint64 { return f.version.Load() }
