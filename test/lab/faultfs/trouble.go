package faultfs

import (
	"syscall"
	"time"
)

// Trouble is an error or a delay that a [Mount] injects into the operations selected by On.
type Trouble struct {
	On    Kind
	Err   syscall.Errno // what the operations fail with; 0: they succeed
	Delay time.Duration // added to each operation
}

// Kind is a set of kinds of operations.
type Kind uint8

// The kinds of operations.
const (
	Reads  Kind = 1 << iota
	Writes      // writes and truncations
	Syncs       // fsyncs of files and directories
	Names       // making, removing and renaming files and directories
)
