package faultfs

import (
	"math/rand/v2"
	"slices"
)

// PowerLoss returns a new disk in one of the states that a power loss could leave d in. All
// data on the new disk count as synced. d itself does not change.
func (d *Disk) PowerLoss(rng *rand.Rand) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	found := New()
	found.next = d.next
	names := d.survivingNames(rng)
	var visit func(id uint64)
	visit = func(id uint64) {
		n := d.nodes[id]
		if n.typ != directory {
			b := surviving(n, rng)
			found.nodes[id] = &node{id: id, typ: n.typ, content: b, durable: cloneContent(b)}
			return
		}
		dir := newDir(id)
		found.nodes[id] = dir
		for _, name := range sortedNames(names[id]) {
			child := names[id][name]
			dir.names[name], dir.durableNames[name] = child, child
			if found.nodes[child] == nil {
				visit(child)
			}
		}
	}
	visit(root)
	return found
}

// cloneContent copies a file's content in pieces. A copy cannot be preempted, so a long one delays the garbage
// collector, and with it the goroutines that serve other disks. Under the race detector, that can take seconds.
func cloneContent(b []byte) []byte {
	clone := make([]byte, 0, len(b))
	for piece := range slices.Chunk(b, 1<<20) {
		clone = append(clone, piece...)
	}
	return clone
}

// survival says how much of the unsynced data survives.
type survival uint8

const (
	none survival = iota
	all
	prefix  // the first changes, and a part of the next one
	scatter // any part
	kinds
)

// surviving returns the bytes of a file after a loss of power. mu is held.
func surviving(n *node, rng *rand.Rand) []byte {
	b := cloneContent(n.durable)
	if len(n.unsynced) == 0 {
		return b
	}
	switch survival(rng.IntN(int(kinds))) {
	case none:
	case all:
		b = cloneContent(n.content)
	case prefix:
		whole := rng.IntN(len(n.unsynced))
		for _, o := range n.unsynced[:whole] {
			b = changed(b, o)
		}
		b = torn(b, n.unsynced[whole:whole+1], rng)
	case scatter:
		b = torn(b, n.unsynced, rng)
	}
	return b
}

// torn simulates torn writes: each sector independently gets its content after a random prefix
// of ops, and so does the length of the file.
func torn(before []byte, ops []op, rng *rand.Rand) []byte {
	versions := make([]int64, 1, len(ops)+1) // lengths
	versions[0] = int64(len(before))
	size, longest := versions[0], versions[0]
	for _, o := range ops {
		size = o.length(size)
		longest = max(longest, size)
		versions = append(versions, size)
	}
	after := cloneContent(before)
	after = resized(after, longest)
	for _, s := range touched(ops, longest) {
		sector := make([]byte, Sector)
		copy(sector, before[min(s, int64(len(before))):])
		keep := rng.IntN(len(ops) + 1)
		for _, o := range ops[:keep] {
			o.onSector(sector, s)
		}
		copy(after[s:], sector)
	}
	return resized(after, versions[rng.IntN(len(versions))])
}

// length returns the length of a file after the change.
func (o op) length(size int64) int64 {
	if o.kind == opTruncate {
		return o.off
	}
	return max(size, o.off+int64(len(o.data)))
}

// touched returns the positions of the changed sectors.
func touched(ops []op, longest int64) (sectors []int64) {
	seen := make(map[int64]bool)
	for _, o := range ops {
		from, to := o.off, o.off+int64(len(o.data))
		if o.kind == opTruncate {
			to = longest
		}
		for s := from / Sector * Sector; s < to; s += Sector {
			if !seen[s] {
				seen[s] = true
				sectors = append(sectors, s)
			}
		}
	}
	slices.Sort(sectors)
	return sectors
}

// onSector applies a change of the file to the sector at s.
func (o op) onSector(sector []byte, s int64) {
	if o.kind == opTruncate {
		if o.off < s+Sector {
			clear(sector[max(0, o.off-s):])
		}
		return
	}
	from, to := max(o.off, s), min(o.off+int64(len(o.data)), s+Sector)
	if from < to {
		copy(sector[from-s:], o.data[from-o.off:to-o.off])
	}
}

// survivingNames returns the names in all directories after a loss of power. A rename is
// complete or has not happened. mu is held.
func (d *Disk) survivingNames(rng *rand.Rand) map[uint64]map[string]uint64 {
	names := make(map[uint64]map[string]uint64)
	var ids []uint64
	for id, n := range d.nodes {
		if n.typ == directory {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	for _, id := range ids {
		n := d.nodes[id]
		kept := &node{id: id, typ: directory, durableNames: cloneNames(n.durableNames)}
		how := survival(rng.IntN(int(kinds)))
		upTo := rng.IntN(len(n.unsyncedNames) + 1)
		for i, o := range n.unsyncedNames {
			if how == all || how == prefix && i < upTo || how == scatter && rng.IntN(2) == 0 {
				d.persistName(kept, o)
			}
		}
		names[id] = kept.durableNames
	}
	return names
}

func cloneNames(m map[string]uint64) map[string]uint64 {
	c := make(map[string]uint64, len(m))
	for k, v := range m {
		c[k] = v
	}
	return c
}

func sortedNames(m map[string]uint64) []string {
	names := make([]string, 0, len(m))
	for name := range m {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}
