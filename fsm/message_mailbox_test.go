package fsm

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// TestDirectory checks that mailboxes are found by name even if their hashes collide, and that the
// memory of removed ones is reused.
func TestDirectory(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 22))
	seeded := newDirectory().hash
	for what, hash := range map[string]func(string) uint32{
		"any hash":      seeded,
		"few hashes":    func(name string) uint32 { return seeded(name) % 100 },
		"the same hash": func(string) uint32 { return 7 },
	} {
		table := newDirectory()
		table.hash = hash
		displayName := func(name string, n parley.Incarnation) string { return strings.Repeat(name, 1+int(n)%2) }
		want := make(map[string]parley.Incarnation)
		most := 0
		for n := range parley.Incarnation(4000) {
			name := strings.Repeat(fmt.Sprint(rng.IntN(600)), 1+rng.IntN(2))
			box := table.get(name)
			if (box != nil) != (want[name] != 0) || box != nil && box.incarnation != want[name] {
				t.Fatalf("%s: %s: %+v, want %d", what, name, box, want[name])
			}
			if box != nil {
				if key, as := table.names(box); key != name || as != displayName(name, want[name]) {
					t.Fatalf("%s: %s is %s, with the display name %s", what, name, key, as)
				}
				table.remove(box)
				delete(want, name)
				continue
			}
			table.add(name, displayName(name, n+1), mailboxMeta{incarnation: n + 1})
			want[name] = n + 1
			most = max(most, len(want))
		}
		for name, n := range want {
			if box := table.get(name); box == nil || box.incarnation != n {
				t.Fatalf("%s: in the end: %s: %+v, want %d", what, name, box, n)
			}
		}
		if n := len(table.blocks); n > most/blockMailboxes+1 {
			t.Errorf("%s: %d blocks for %d users", what, n, most)
		}
		if len(table.index) > len(want) {
			t.Errorf("%s: the index has %d entries for %d users", what, len(table.index), len(want))
		}
		for _, b := range table.blocks {
			if 2*b.unused > len(b.names)+2*maxName || cap(b.names) > 1<<15 {
				t.Errorf("%s: %d of %d bytes for names are unused", what, b.unused, len(b.names))
			}
		}
	}
}

// TestNoPointers checks that a mailbox contains no pointers, and that a block's only pointer comes
// first. Otherwise the garbage collector would scan millions of mailboxes in every cycle.
func TestNoPointers(t *testing.T) {
	var plain func(typ reflect.Type) bool
	plain = func(typ reflect.Type) bool {
		switch typ.Kind() {
		case reflect.Struct:
			for i := range typ.NumField() {
				if !plain(typ.Field(i).Type) {
					return false
				}
			}
			return true
		case reflect.Array:
			return plain(typ.Elem())
		}
		return typ.Kind() >= reflect.Bool && typ.Kind() <= reflect.Complex128
	}
	if !plain(reflect.TypeFor[mailbox]()) {
		t.Error("a mailbox has a pointer")
	}
	if f := reflect.TypeFor[mailboxBlock]().Field(0); f.Name != "names" {
		t.Errorf("a block begins with %s", f.Name)
	}
}

// TestPositions checks that a mailbox returns the positions that were added, both while they fit
// inline and after they have spilled into a queue.
func TestPositions(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 22))
	table := newDirectory()
	var boxes []*mailbox
	for i := range 3 {
		boxes = append(boxes, table.add(fmt.Sprint(i), "x", mailboxMeta{}))
	}
	want := make([][]uint64, len(boxes))
	for pos := range uint64(60_000) {
		i := rng.IntN(len(boxes))
		box, mine := boxes[i], want[i]
		if rng.IntN(4) > 0 || pos/600%2 == 0 {
			table.push(box, pos)
			mine = append(mine, pos)
		}
		if rng.IntN(3) == 0 || pos/600%2 == 1 {
			n := rng.IntN(min(len(mine), 4) + 1)
			if rng.IntN(500) == 0 {
				n = len(mine)
			}
			table.drop(box, n)
			mine = mine[n:]
		}
		want[i] = mine
		box.added = uint64(len(mine))
		if pos%7 == 0 && !slices.Equal(positionsOf(table, box), mine) {
			t.Fatalf("%v, want %v", positionsOf(table, box), mine)
		}
		if q := table.queues[box.slot]; q != nil && q.Cap() > 64+16*len(mine) {
			t.Fatalf("memory for %d positions, there are %d", q.Cap(), len(mine))
		}
	}
	if n := len(table.queues); n > len(boxes) {
		t.Errorf("%d queues for %d mailboxes", n, len(boxes))
	}
}
