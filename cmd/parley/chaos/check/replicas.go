package check

import (
	"fmt"
	"sync"
)

// Replicas compares the nodes of a cluster. At the same index of the log, all must have the
// same entry and the same state. Only one node may lead in a term. Replicas is safe for
// concurrent use.
type Replicas struct {
	mu        sync.Mutex
	states    map[uint64]replicaState // by log index
	leaders   map[uint64]string       // by term
	entries   map[slot]replicaEntry
	committed map[uint64]replicaEntry // by log index
	problems  []string
	more      int // violations that are not described
}

type replicaState struct{ node, sum string }

// slot identifies a log entry by index and term. Raft's log matching property says that all
// entries in the same slot are equal.
type slot struct{ index, term uint64 }

type replicaEntry struct {
	node string
	term uint64
	sum  uint32
}

// NewReplicas returns an empty Replicas.
func NewReplicas() *Replicas {
	return &Replicas{
		states: make(map[uint64]replicaState), leaders: make(map[uint64]string),
		entries: make(map[slot]replicaEntry), committed: make(map[uint64]replicaEntry),
	}
}

// State records the checksum of a node's state after the entry at index.
func (r *Replicas) State(node string, index uint64, sum string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first, ok := r.states[index]
	switch {
	case !ok:
		r.states[index] = replicaState{node, sum}
	case first.sum != sum:
		r.describe("at index %d %s has state %.12s, %s had %.12s", index, node, sum, first.node, first.sum)
	}
}

// Entry records the checksum of an entry in a node's log. If the entry is committed, all nodes
// must have the same one. Otherwise, nodes may have different entries of different terms.
func (r *Replicas) Entry(node string, index, term uint64, sum uint32, committed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := replicaEntry{node, term, sum}
	at := slot{index, term}
	if first, ok := r.entries[at]; !ok {
		r.entries[at] = e
	} else if first.sum != sum {
		r.describe("%s has entry %d of term %d with checksum %08x, %s with %08x", node, index, term, sum, first.node, first.sum)
	}
	if !committed {
		return
	}
	if first, ok := r.committed[index]; !ok {
		r.committed[index] = e
	} else if first.term != term {
		r.describe("%s has entry %d of term %d, %s of term %d, and both are committed", node, index, term, first.node, first.term)
	}
}

// Leads records that a node is the leader of a term.
func (r *Replicas) Leads(node string, term uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first, ok := r.leaders[term]
	switch {
	case !ok:
		r.leaders[term] = node
	case first != node:
		r.describe("%s and %s both lead in term %d", first, node, term)
	}
}

// Compared counts what a [Replicas] has compared.
type Compared struct {
	Terms   int // with a leader
	States  int // log indexes with a state
	Entries int
}

// Compared returns the counts so far.
func (r *Replicas) Compared() Compared {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Compared{len(r.leaders), len(r.states), len(r.entries)}
}

// Problems describes the first violations.
func (r *Replicas) Problems() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	problems := append([]string(nil), r.problems...)
	if r.more > 0 {
		problems = append(problems, fmt.Sprintf("and %d more differences between nodes", r.more))
	}
	return problems
}

// describe keeps the descriptions of the first violations. mu is held.
func (r *Replicas) describe(format string, args ...any) {
	if len(r.problems) >= maxProblems {
		r.more++
		return
	}
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}
